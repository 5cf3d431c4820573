CREATE TABLE `orders` (
	`id` text PRIMARY KEY NOT NULL,
	`number` integer NOT NULL,
	`item` text NOT NULL,
	`status` text NOT NULL,
	`placed_at` integer NOT NULL
);
--> statement-breakpoint
CREATE INDEX `orders_by_time` ON `orders` (`placed_at`);--> statement-breakpoint
CREATE INDEX `orders_by_number` ON `orders` (`number`);--> statement-breakpoint
CREATE TABLE `outbox` (
	`id` integer PRIMARY KEY AUTOINCREMENT NOT NULL,
	`order` text NOT NULL
);
--> statement-breakpoint
CREATE TABLE `tabs` (
	`client` integer PRIMARY KEY NOT NULL,
	`user` text NOT NULL
);
