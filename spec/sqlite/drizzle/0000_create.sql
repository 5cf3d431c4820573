CREATE TABLE `items` (
	`id` integer PRIMARY KEY NOT NULL,
	`order` integer,
	FOREIGN KEY (`order`) REFERENCES `orders`(`id`) ON UPDATE no action ON DELETE cascade
);
--> statement-breakpoint
CREATE TABLE `orders` (
	`id` integer PRIMARY KEY NOT NULL,
	`user` integer,
	`cents` text,
	FOREIGN KEY (`user`) REFERENCES `users`(`id`) ON UPDATE no action ON DELETE cascade
);
--> statement-breakpoint
CREATE TABLE `users` (
	`id` integer PRIMARY KEY AUTOINCREMENT NOT NULL,
	`name` text,
	`joined` integer DEFAULT (unixepoch())
);
--> statement-breakpoint
CREATE INDEX `users_name` ON `users` (`name`);