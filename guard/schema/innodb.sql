-- Refuses changes under outdated fencing tokens. Run this in the database of your tables, which
-- have to be InnoDB tables. Running it again keeps all watermarks.
-- Begin every transaction that changes a resource with:
--
--   CALL fencepost_guard('orders', 'payroll', 42);
--
-- After any error, roll back and begin again. Switch automatic reconnection off.

CREATE TABLE IF NOT EXISTS fencepost_watermarks (
  resource varchar(255) NOT NULL PRIMARY KEY,
  lease    varchar(512) NOT NULL,   -- whose tokens this resource accepts
  token    bigint unsigned NOT NULL -- the greatest one that it has accepted
) ENGINE = InnoDB {exact};

-- The last transactions that guarded a resource. While one runs, its row is locked and uncommitted.
-- Transactions queue for slot 0. Concurrent ones share its lock, and write one of 256 other slots.
CREATE TABLE IF NOT EXISTS fencepost_holders (
  resource       varchar(255) NOT NULL,
  slot           smallint NOT NULL,
  connection_id  bigint unsigned NOT NULL,
  transaction_id varchar(64),
  lease          varchar(512) NOT NULL,
  token          bigint unsigned NOT NULL,
  version        bigint unsigned NOT NULL,
  PRIMARY KEY (resource, slot)
) ENGINE = InnoDB {exact};

DELIMITER //

CREATE PROCEDURE IF NOT EXISTS fencepost_takeover_timeout(OUT seconds int) SET seconds = 10 //

CREATE OR REPLACE PROCEDURE fencepost_fail(state char(5), problem text {exact})
BEGIN
  SET problem = LEFT(problem, 128);
  CASE state
    WHEN 'LF001' THEN SIGNAL SQLSTATE 'LF001' SET MESSAGE_TEXT = problem;
    WHEN 'LF002' THEN SIGNAL SQLSTATE 'LF002' SET MESSAGE_TEXT = problem;
    WHEN 'LF003' THEN SIGNAL SQLSTATE 'LF003' SET MESSAGE_TEXT = problem;
    WHEN '40001' THEN SIGNAL SQLSTATE '40001' SET MESSAGE_TEXT = problem, MYSQL_ERRNO = 1213;
    ELSE SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = problem;
  END CASE;
END //

-- Locks the watermark and raises it, or fails. All reads before the caller's own are locking
-- reads: a plain one would take the snapshot before the former holder's last commit.
CREATE OR REPLACE PROCEDURE fencepost_raise(the_resource text {exact}, the_lease text {exact}, the_token bigint unsigned)
BEGIN
  DECLARE its_lease text {exact};
  DECLARE its_token bigint unsigned;
  INSERT INTO fencepost_watermarks VALUES (the_resource, the_lease, the_token)
    ON DUPLICATE KEY UPDATE token = IF(lease = the_lease, GREATEST(token, the_token), token);
  SELECT lease, token INTO its_lease, its_token FROM fencepost_watermarks WHERE resource = the_resource FOR UPDATE;
  IF its_lease <> the_lease THEN
    CALL fencepost_fail('LF002', CONCAT('wrong_lease: ', the_resource, ' accepts tokens of lease ', its_lease, ' only, not of ', the_lease));
  ELSEIF its_token > the_token THEN
    CALL fencepost_fail('LF001', CONCAT('stale_token: token ', the_token, ' is too old, ', the_resource, ' has accepted token ', its_token));
  END IF;
END //

-- One attempt to guard, after SAVEPOINT fencepost.
CREATE OR REPLACE PROCEDURE fencepost_lock(the_resource text {exact}, the_lease text {exact}, the_token bigint unsigned, is_concurrent bool)
BEGIN
  DECLARE the_slot, queues, accepted int DEFAULT 0;
  IF is_concurrent THEN
    -- This shares the lock of an existing row. Reading a missing one would lock a gap, with other resources in it.
    INSERT IGNORE INTO fencepost_holders VALUES (the_resource, 0, CONNECTION_ID(), NULL, the_lease, the_token, 1);
    SET queues = ROW_COUNT() = 0;
  END IF;
  IF queues THEN
    SELECT count(*) INTO accepted FROM fencepost_watermarks WHERE resource = the_resource AND lease = the_lease AND token = the_token {share};
    IF accepted THEN
      SET the_slot = 1 + CONNECTION_ID() % 256;
    ELSE
      BEGIN
        DECLARE EXIT HANDLER FOR 1305 BEGIN END;
        ROLLBACK TO SAVEPOINT fencepost; -- frees the shared locks if the guard came first; upgrading them can deadlock
      END;
    END IF;
  END IF;
  INSERT INTO fencepost_holders VALUES (the_resource, the_slot, CONNECTION_ID(), NULL, the_lease, the_token, 1)
    ON DUPLICATE KEY UPDATE connection_id = CONNECTION_ID(), lease = the_lease, token = the_token, version = version + 1;
  CALL fencepost_sign(the_resource, the_slot);
  IF the_slot = 0 THEN
    CALL fencepost_raise(the_resource, the_lease, the_token);
  END IF;
END //

-- Finds the next running transaction with an older token, after the_slot. It ends that connection
-- if the guard's owner may, and else returns it in survivor.
CREATE OR REPLACE PROCEDURE fencepost_evict(the_resource text {exact}, the_lease text {exact}, the_token bigint unsigned,
  INOUT the_slot int, OUT survivor bigint unsigned)
BEGIN
  DECLARE former, written, committed bigint unsigned;
  DECLARE EXIT HANDLER FOR NOT FOUND SET the_slot = NULL;
  DECLARE EXIT HANDLER FOR 1094 BEGIN END; -- it has ended
  DECLARE EXIT HANDLER FOR 1095 SET survivor = former;
  REPEAT
    ROLLBACK AND NO CHAIN NO RELEASE;
    SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED;
    START TRANSACTION;
    SELECT slot, connection_id, version INTO the_slot, former, written FROM fencepost_holders
      WHERE resource = the_resource AND slot > the_slot AND lease = the_lease AND token < the_token ORDER BY slot LIMIT 1;
    ROLLBACK AND NO CHAIN NO RELEASE;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    START TRANSACTION;
    SELECT IFNULL(max(version), 0) INTO committed FROM fencepost_holders WHERE resource = the_resource AND slot = the_slot;
  UNTIL written > committed END REPEAT;
  KILL CONNECTION former;
END //

-- Ends the former holders' connections, and raises the watermark in a transaction of its own,
-- ahead of their queue. It runs as the caller, since every user may end its own connections.
CREATE OR REPLACE PROCEDURE fencepost_take_over(the_resource text {exact}, the_lease text {exact}, the_token bigint unsigned, INOUT seconds_left int)
SQL SECURITY INVOKER
BEGIN
  DECLARE the_slot, evicted int;
  DECLARE survivor bigint unsigned;
  DECLARE blocked bool;
  DECLARE CONTINUE HANDLER FOR 1205 SET blocked = TRUE, seconds_left = seconds_left - 1;
  DECLARE CONTINUE HANDLER FOR 1094 BEGIN END;
  DECLARE EXIT HANDLER FOR 1095
    CALL fencepost_fail('45000', CONCAT('connection ', survivor, ' of a former holder can''t be ended: the guard''s owner needs {admin}'));
  SET SESSION innodb_lock_wait_timeout = 1;
  REPEAT
    SET the_slot = -1, evicted = 0, blocked = FALSE;
    REPEAT
      CALL fencepost_evict(the_resource, the_lease, the_token, the_slot, survivor);
      IF survivor IS NOT NULL THEN
        KILL CONNECTION survivor;
      END IF;
      SET evicted = evicted + (the_slot IS NOT NULL);
    UNTIL the_slot IS NULL END REPEAT;
    IF evicted > 0 THEN
      CALL fencepost_raise(the_resource, the_lease, the_token);
    END IF;
  UNTIL NOT blocked OR seconds_left <= 0 END REPEAT;
  COMMIT AND NO CHAIN NO RELEASE;
END //

-- Whether the transaction had touched no table before SAVEPOINT fencepost. A savepoint counts
-- once for each storage engine that takes part.
CREATE OR REPLACE PROCEDURE fencepost_came_first(OUT answer bool)
BEGIN
  DECLARE earlier bigint;
  DECLARE EXIT HANDLER FOR SQLEXCEPTION SET answer = FALSE;
  ROLLBACK TO SAVEPOINT fencepost;
  SELECT variable_value INTO earlier FROM {status} WHERE variable_name = 'Handler_savepoint';
  SAVEPOINT fencepost;
  SELECT variable_value = earlier INTO answer FROM {status} WHERE variable_name = 'Handler_savepoint';
END //

CREATE OR REPLACE PROCEDURE fencepost_enter(the_resource text {exact}, the_lease text {exact}, the_token bigint unsigned, is_concurrent bool)
SQL SECURITY INVOKER
guard: BEGIN
  DECLARE own_timeout, seconds_left int DEFAULT @@innodb_lock_wait_timeout;
  DECLARE patience int;
  DECLARE in_transaction, came_first, has_savepoint bool DEFAULT TRUE;
  -- An error ends only the statement. So a client that carries on is left in a transaction that can't write.
  DECLARE EXIT HANDLER FOR SQLEXCEPTION
  BEGIN
    SET SESSION innodb_lock_wait_timeout = own_timeout;
    IF in_transaction THEN
      BEGIN
        DECLARE EXIT HANDLER FOR 1399 BEGIN END; -- only XA ROLLBACK ends an XA transaction
        ROLLBACK AND NO CHAIN NO RELEASE;
        START TRANSACTION READ ONLY;
      END;
    END IF;
    RESIGNAL;
  END;
  BEGIN
    DECLARE EXIT HANDLER FOR 1305 SET in_transaction = FALSE;
    DECLARE EXIT HANDLER FOR 1178 SET has_savepoint = FALSE; -- the transaction has used an Aria table
    SAVEPOINT fencepost;
    RELEASE SAVEPOINT fencepost;
  END;
  IF NOT in_transaction THEN
    CALL fencepost_fail('LF003', 'token_required: call fencepost_guard inside a transaction');
  ELSEIF the_token IS NULL OR the_token = 0 THEN
    CALL fencepost_fail('45000', 'a fencing token is a number above 0');
  ELSEIF (CHAR_LENGTH(the_resource) <= 255 AND CHAR_LENGTH(the_lease) <= 512) IS NOT TRUE THEN
    CALL fencepost_fail('45000', 'the guard needs a resource of up to 255 characters, and a lease of up to 512');
  END IF;
  CALL fencepost_takeover_timeout(patience);
  SET patience = LEAST(patience, own_timeout);
  LOOP
    SET SESSION innodb_lock_wait_timeout = patience;
    IF has_savepoint THEN
      SAVEPOINT fencepost;
    END IF;
    BEGIN
      DECLARE EXIT HANDLER FOR 1205 IF seconds_left <= 0 THEN RESIGNAL; END IF;
      CALL fencepost_lock(the_resource, the_lease, the_token, is_concurrent);
      IF has_savepoint THEN
        RELEASE SAVEPOINT fencepost;
      END IF;
      SET SESSION innodb_lock_wait_timeout = own_timeout;
      LEAVE guard;
    END;
    -- Only another transaction can see who holds the lock. Ours is replaced unnoticed if it was
    -- empty. Its isolation level can't be read, so the new one gets the strictest.
    CALL fencepost_came_first(came_first);
    SET seconds_left = seconds_left - patience;
    CALL fencepost_take_over(the_resource, the_lease, the_token, seconds_left);
    IF came_first IS NOT TRUE THEN
      CALL fencepost_fail('40001', 'the guard had to wait too long, and rolled back; try restarting transaction');
    END IF;
    SET TRANSACTION ISOLATION LEVEL SERIALIZABLE;
    START TRANSACTION;
  END LOOP;
END //

-- For triggers: fails unless this transaction has guarded the resource.
CREATE OR REPLACE PROCEDURE fencepost_guarded(the_resource text {exact})
BEGIN
  DECLARE guarded bool;
  CALL fencepost_has_signed(the_resource, guarded);
  IF guarded IS NOT TRUE THEN
    CALL fencepost_fail('LF003', CONCAT('token_required: call fencepost_guard(', QUOTE(the_resource), ', ...) in this transaction before you change this table'));
  END IF;
END //

-- Fails unless triggers can protect the table, as a whole or by the values of a column.
CREATE OR REPLACE PROCEDURE fencepost_check_table(the_table varchar(64), the_column varchar(64))
BEGIN
  DECLARE trial text {exact} DEFAULT UUID();
  DECLARE at_first, at_last bool;
  IF @@global.log_bin AND @@global.binlog_format = 'STATEMENT' THEN
    CALL fencepost_fail('45000', 'protecting a table needs binlog_format ROW or MIXED');
  END IF;
  COMMIT AND NO CHAIN NO RELEASE;
  SET TRANSACTION ISOLATION LEVEL READ COMMITTED; -- so that this trial locks no gaps
  START TRANSACTION;
  CALL fencepost_has_signed(trial, at_first);
  CALL fencepost_lock(trial, 'set-up', 1, FALSE);
  CALL fencepost_has_signed(trial, at_last);
  ROLLBACK AND NO CHAIN NO RELEASE;
  IF at_first OR at_last IS NOT TRUE THEN
    CALL fencepost_fail('45000', 'triggers can''t identify transactions: {transaction ids}');
  ELSEIF NOT EXISTS (SELECT 1 FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = the_table AND engine = 'InnoDB') THEN
    CALL fencepost_fail('45000', CONCAT('this database has no InnoDB table ', the_table));
  ELSEIF EXISTS (SELECT 1 FROM information_schema.referential_constraints WHERE constraint_schema = DATABASE() AND table_name = the_table
      AND (update_rule NOT IN ('RESTRICT', 'NO ACTION') OR delete_rule NOT IN ('RESTRICT', 'NO ACTION'))) THEN
    CALL fencepost_fail('45000', CONCAT('a cascading foreign key changes ', the_table, ' without calling triggers: make it RESTRICT'));
  ELSEIF the_column IS NOT NULL AND NOT EXISTS (SELECT 1 FROM information_schema.columns WHERE table_schema = DATABASE() AND table_name = the_table
      AND column_name = the_column AND data_type IN ('tinyint', 'smallint', 'mediumint', 'int', 'bigint', 'char', 'varchar', 'uuid', 'enum')) THEN
    CALL fencepost_fail('45000', CONCAT(the_table, ' has no column ', the_column, ' of an integer, char, varchar, uuid or enum type'));
  ELSEIF EXISTS (SELECT 1 FROM information_schema.triggers WHERE event_object_schema = DATABASE() AND event_object_table = the_table
      AND trigger_name = CONCAT(the_table, '_guarded_delete') AND INSTR(action_statement, 'OLD.') AND NOT INSTR(action_statement, CONCAT('OLD.`', IFNULL(the_column, ''), '`'))) THEN
    CALL fencepost_fail('45000', CONCAT(the_table, ' is already protected by another column: drop its triggers and delete its watermarks first'));
  ELSEIF EXISTS (SELECT 1 FROM information_schema.triggers WHERE trigger_schema = DATABASE() AND event_object_table <> the_table
      AND trigger_name IN (CONCAT(the_table, '_guarded_insert'), CONCAT(the_table, '_guarded_update'), CONCAT(the_table, '_guarded_delete'))) THEN
    CALL fencepost_fail('45000', CONCAT('a renamed table kept its triggers: first drop ', the_table, '_guarded_insert, _update and _delete'));
  ELSEIF the_column IS NOT NULL AND EXISTS (SELECT 1 FROM fencepost_watermarks WHERE resource = the_table)
      AND NOT EXISTS (SELECT 1 FROM information_schema.triggers WHERE event_object_schema = DATABASE() AND event_object_table = the_table
        AND trigger_name = CONCAT(the_table, '_guarded_delete') AND INSTR(action_statement, 'OLD.')) THEN
    CALL fencepost_fail('45000', CONCAT(the_table, ' has a watermark as a whole: stop its holders, then delete it from fencepost_watermarks'));
  END IF;
END //

