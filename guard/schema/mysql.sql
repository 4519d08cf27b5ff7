-- Identifies the current transaction; NULL if performance_schema does not tell.
CREATE OR REPLACE PROCEDURE fencepost_transaction(can_undo bool, OUT id varchar(64))
BEGIN
  DECLARE EXIT HANDLER FOR 1142, 3182 SET id = NULL;
  SELECT max(CONCAT(event_id, '@', IFNULL(timer_start, ''))) INTO id FROM performance_schema.events_transactions_current
    WHERE thread_id = PS_CURRENT_THREAD_ID() AND state = 'ACTIVE';
END //

-- Dropping a procedure drops its grants, so the two that users call are kept.
CREATE PROCEDURE IF NOT EXISTS fencepost_guard(the_resource text {exact}, the_lease text {exact}, the_token bigint unsigned)
  CALL fencepost_enter(the_resource, the_lease, the_token, FALSE) //
CREATE PROCEDURE IF NOT EXISTS fencepost_guard_concurrent(the_resource text {exact}, the_lease text {exact}, the_token bigint unsigned)
  CALL fencepost_enter(the_resource, the_lease, the_token, TRUE) //

DELIMITER ;
