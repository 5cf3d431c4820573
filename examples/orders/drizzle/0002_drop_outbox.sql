-- A pipe replaces the outbox. The checks refuse this migration as long as it would lose a call of the webhook.
-- The first pipe creates its journal as it starts.
CREATE TABLE `checks` (
	`is_empty` CONSTRAINT `the outbox must be empty; keep this rxraft, and send its rows as in "Replace an outbox" in the manual` CHECK (`is_empty`),
	`is_piped` CONSTRAINT `the pipe must start first; rxraft status says what it waits for` CHECK (`is_piped`)
);
--> statement-breakpoint
INSERT INTO `checks` VALUES (
	NOT EXISTS (SELECT 1 FROM `outbox`),
	NOT EXISTS (SELECT 1 FROM `orders`) OR EXISTS (SELECT 1 FROM `sqlite_schema` WHERE `name` GLOB 'raft_journal_*')
);
--> statement-breakpoint
DROP TABLE `checks`;--> statement-breakpoint
DROP TABLE `outbox`;
