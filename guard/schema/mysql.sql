-- Refuses changes under outdated fencing tokens. Run this once, in the database of your tables.
-- The tables that you protect have to be InnoDB tables, too.

CREATE TABLE IF NOT EXISTS fencepost_watermarks (
  resource varchar(255) NOT NULL PRIMARY KEY,
  lease    varchar(512) NOT NULL,   -- whose tokens this resource accepts
  token    bigint unsigned NOT NULL -- the greatest one that it has accepted
) ENGINE = InnoDB CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_bin;

DELIMITER //

-- Call this first in every transaction that changes the resource:
--
--   CALL fencepost_guard('orders', 'payroll', 42);
--
-- It fails if a newer token was accepted before. After any error, roll back, and begin the whole
-- transaction again: a deadlock has ended it already. Switch automatic reconnection off. Until
-- your transaction ends, other ones that guard the same resource wait.
DROP PROCEDURE IF EXISTS fencepost_guard //
CREATE PROCEDURE fencepost_guard(
  the_resource varchar(255) CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_bin,
  the_lease    varchar(512) CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_bin,
  the_token    bigint unsigned)
MODIFIES SQL DATA
BEGIN
  DECLARE its_lease varchar(512) CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_bin;
  DECLARE its_token bigint unsigned;
  DECLARE problem text CHARACTER SET utf8mb4;
  IF the_token = 0 THEN
    SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'a fencing token is a number above 0';
  END IF;
  INSERT INTO fencepost_watermarks VALUES (the_resource, the_lease, the_token)
    ON DUPLICATE KEY UPDATE token = IF(lease = the_lease, GREATEST(token, the_token), token);
  SELECT lease, token INTO its_lease, its_token FROM fencepost_watermarks WHERE resource = the_resource FOR UPDATE;
  IF its_lease <> the_lease THEN
    SET problem = LEFT(CONCAT('wrong_lease: ', the_resource, ' accepts tokens of lease ', its_lease, ' only, not of ', the_lease), 128);
    SIGNAL SQLSTATE 'LF002' SET MESSAGE_TEXT = problem;
  ELSEIF its_token > the_token THEN
    SET problem = LEFT(CONCAT('stale_token: token ', the_token, ' is too old, ', the_resource, ' has accepted token ', its_token), 128);
    SIGNAL SQLSTATE 'LF001' SET MESSAGE_TEXT = problem;
  END IF;
  IF LENGTH(@fencepost_guards) > 65536 THEN -- of a long connection
    SET @fencepost_guards = '{}';
  END IF;
  SET @fencepost_guards = JSON_SET(COALESCE(@fencepost_guards, '{}'), CONCAT('$.r', SHA2(the_resource, 256)), the_token);
END //

-- For triggers: checks the token again with which this connection has called fencepost_guard.
DROP PROCEDURE IF EXISTS fencepost_guarded //
CREATE PROCEDURE fencepost_guarded(the_resource varchar(255) CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_bin)
READS SQL DATA
BEGIN
  DECLARE its_token bigint unsigned;
  DECLARE problem text CHARACTER SET utf8mb4;
  SELECT token INTO its_token FROM fencepost_watermarks WHERE resource = the_resource FOR UPDATE;
  IF its_token IS NULL OR NOT its_token <=> CAST(JSON_EXTRACT(@fencepost_guards, CONCAT('$.r', SHA2(the_resource, 256))) AS UNSIGNED) THEN
    SET problem = LEFT(CONCAT('token_required: call fencepost_guard(''', the_resource, ''', ...) before you change this table'), 128);
    SIGNAL SQLSTATE 'LF003' SET MESSAGE_TEXT = problem;
  END IF;
END //

DELIMITER ;
