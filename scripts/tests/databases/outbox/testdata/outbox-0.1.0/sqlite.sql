-- The outbox: commands that were decided on, and are not sent yet.

CREATE TABLE IF NOT EXISTS fencepost_outbox (
  resource TEXT    NOT NULL,
  sequence INTEGER NOT NULL, -- of the resource
  id       TEXT    NOT NULL, -- what receivers know a repetition by
  lease    TEXT    NOT NULL,
  token    INTEGER NOT NULL,
  body     BLOB    NOT NULL,
  attempts INTEGER NOT NULL, -- that have failed
  problem  TEXT    NOT NULL, -- of the last one
  PRIMARY KEY (resource, sequence)
);

CREATE TABLE IF NOT EXISTS fencepost_outbox_resources (
  resource TEXT PRIMARY KEY,
  added    INTEGER NOT NULL -- sequence of the newest command
);

-- The last command of each resource that was sent.
CREATE TABLE IF NOT EXISTS fencepost_outbox_sent (
  resource TEXT PRIMARY KEY,
  lease    TEXT NOT NULL,
  token    INTEGER NOT NULL
);
