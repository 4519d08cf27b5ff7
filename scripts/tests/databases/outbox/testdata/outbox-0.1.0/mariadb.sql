-- The outbox: commands that were decided on, and are not sent yet.

CREATE TABLE IF NOT EXISTS fencepost_outbox (
  resource varchar(255) NOT NULL,
  sequence bigint unsigned NOT NULL, -- of the resource
  id       varchar(64)  NOT NULL,    -- what receivers know a repetition by
  lease    varchar(512) NOT NULL,
  token    bigint unsigned NOT NULL,
  body     longblob NOT NULL,
  attempts int      NOT NULL,        -- that have failed
  problem  text     NOT NULL,        -- of the last one
  PRIMARY KEY (resource, sequence)
) ENGINE = InnoDB CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;

CREATE TABLE IF NOT EXISTS fencepost_outbox_resources (
  resource varchar(255) PRIMARY KEY,
  added    bigint unsigned NOT NULL -- sequence of the newest command
) ENGINE = InnoDB CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;

-- The last command of each resource that was sent.
CREATE TABLE IF NOT EXISTS fencepost_outbox_sent (
  resource varchar(255) PRIMARY KEY,
  lease    varchar(512) NOT NULL,
  token    bigint unsigned NOT NULL
) ENGINE = InnoDB CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;
