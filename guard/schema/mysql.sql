-- Identifies the current transaction; NULL if performance_schema does not tell.
CREATE OR REPLACE PROCEDURE fencepost_transaction(OUT id varchar(64))
BEGIN
  DECLARE EXIT HANDLER FOR 1142, 3182 SET id = NULL;
  SELECT max(CONCAT(event_id, '@', IFNULL(timer_start, ''))) INTO id FROM performance_schema.events_transactions_current
    WHERE thread_id = PS_CURRENT_THREAD_ID() AND state = 'ACTIVE';
END //

-- Writes the current transaction into its row of fencepost_holders.
CREATE OR REPLACE PROCEDURE fencepost_sign(the_resource text {exact}, the_slot int)
BEGIN
  DECLARE this_transaction varchar(64);
  CALL fencepost_transaction(this_transaction);
  UPDATE fencepost_holders SET transaction_id = this_transaction WHERE resource = the_resource AND slot = the_slot;
END //

CREATE OR REPLACE PROCEDURE fencepost_has_signed(the_resource text {exact}, OUT answer bool)
BEGIN
  DECLARE this_transaction varchar(64);
  DECLARE the_slot int DEFAULT 1 + CONNECTION_ID() % 256;
  CALL fencepost_transaction(this_transaction);
  SELECT count(*) INTO answer FROM fencepost_holders
    WHERE resource = the_resource AND slot = 0 AND connection_id = CONNECTION_ID() AND transaction_id = this_transaction FOR SHARE;
  IF NOT answer THEN
    SELECT count(*) INTO answer FROM fencepost_holders
      WHERE resource = the_resource AND slot = the_slot AND connection_id = CONNECTION_ID() AND transaction_id = this_transaction FOR SHARE;
  END IF;
END //

-- Dropping a procedure drops its grants, so the two that users call are kept.
CREATE PROCEDURE IF NOT EXISTS fencepost_guard(the_resource text {exact}, the_lease text {exact}, the_token bigint unsigned)
  CALL fencepost_enter(the_resource, the_lease, the_token, FALSE) //
CREATE PROCEDURE IF NOT EXISTS fencepost_guard_concurrent(the_resource text {exact}, the_lease text {exact}, the_token bigint unsigned)
  CALL fencepost_enter(the_resource, the_lease, the_token, TRUE) //

DELIMITER ;
