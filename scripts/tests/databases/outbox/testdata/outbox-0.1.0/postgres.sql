-- The outbox: commands that were decided on, and are not sent yet.

CREATE TABLE IF NOT EXISTS fencepost_outbox (
  resource text   NOT NULL,
  sequence bigint NOT NULL, -- of the resource
  id       text   NOT NULL, -- what receivers know a repetition by
  lease    text   NOT NULL,
  token    bigint NOT NULL,
  body     bytea  NOT NULL,
  attempts int    NOT NULL, -- that have failed
  problem  text   NOT NULL, -- of the last one
  PRIMARY KEY (resource, sequence)
);

CREATE TABLE IF NOT EXISTS fencepost_outbox_resources (
  resource text PRIMARY KEY,
  added    bigint NOT NULL -- sequence of the newest command
);

-- The last command of each resource that was sent.
CREATE TABLE IF NOT EXISTS fencepost_outbox_sent (
  resource text PRIMARY KEY,
  lease    text NOT NULL,
  token    bigint NOT NULL
);
