-- Always empty. A row that is inserted here shows the id of its transaction.
CREATE TABLE IF NOT EXISTS fencepost_transaction_ids (
  connection_id bigint unsigned NOT NULL PRIMARY KEY,
  began bigint unsigned GENERATED ALWAYS AS ROW START,
  ended bigint unsigned GENERATED ALWAYS AS ROW END,
  PERIOD FOR SYSTEM_TIME (began, ended)
) ENGINE = InnoDB WITH SYSTEM VERSIONING //

-- Identifies the current transaction. Triggers must not undo: after a rollback to a savepoint,
-- InnoDB keeps what the statement has written so far, even if it fails.
CREATE OR REPLACE PROCEDURE fencepost_transaction(can_undo bool, OUT id varchar(64))
BEGIN
  DECLARE this_row bigint unsigned DEFAULT CONNECTION_ID();
  DECLARE CONTINUE HANDLER FOR 1178 SET can_undo = FALSE; -- the transaction has used an Aria table
  IF can_undo THEN
    SAVEPOINT fencepost_transaction;
  END IF;
  INSERT INTO fencepost_transaction_ids (connection_id) VALUES (this_row);
  SELECT began INTO id FROM fencepost_transaction_ids WHERE connection_id = this_row AND ended = 18446744073709551615 FOR UPDATE;
  IF can_undo THEN -- which keeps mysql.transaction_registry from growing
    ROLLBACK TO SAVEPOINT fencepost_transaction;
    RELEASE SAVEPOINT fencepost_transaction;
  ELSE
    DELETE FROM fencepost_transaction_ids WHERE connection_id = this_row AND ended = 18446744073709551615;
  END IF;
END //

CREATE OR REPLACE PROCEDURE fencepost_guard(the_resource text {exact}, the_lease text {exact}, the_token bigint unsigned)
  CALL fencepost_enter(the_resource, the_lease, the_token, FALSE) //
CREATE OR REPLACE PROCEDURE fencepost_guard_concurrent(the_resource text {exact}, the_lease text {exact}, the_token bigint unsigned)
  CALL fencepost_enter(the_resource, the_lease, the_token, TRUE) //

-- An owner who may not end other users' connections leaves that to the callers.
IF NOT EXISTS (SELECT 1 FROM information_schema.user_privileges WHERE privilege_type IN ('SUPER', 'CONNECTION ADMIN')
    AND REPLACE(grantee, CHAR(39), '') = CURRENT_USER()) THEN
  EXECUTE IMMEDIATE 'ALTER PROCEDURE fencepost_guard SQL SECURITY INVOKER';
  EXECUTE IMMEDIATE 'ALTER PROCEDURE fencepost_guard_concurrent SQL SECURITY INVOKER';
END IF //

DELIMITER ;
