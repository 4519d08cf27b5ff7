
-- Only connections that have called fencepost_guard('{table}', ...) with the newest token can
-- change this table. (TRUNCATE and ON DELETE CASCADE call no triggers.)
CREATE TRIGGER IF NOT EXISTS `{table}_guarded_insert` BEFORE INSERT ON `{table}` FOR EACH ROW CALL fencepost_guarded('{table}');
CREATE TRIGGER IF NOT EXISTS `{table}_guarded_update` BEFORE UPDATE ON `{table}` FOR EACH ROW CALL fencepost_guarded('{table}');
CREATE TRIGGER IF NOT EXISTS `{table}_guarded_delete` BEFORE DELETE ON `{table}` FOR EACH ROW CALL fencepost_guarded('{table}');
