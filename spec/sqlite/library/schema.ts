/**
 * drizzle-kit has generated the folder `drizzle` in two steps. In the first, an author's name could be null, so the
 * second rebuilds the table `authors`.
 */
import { randomUUID } from "node:crypto";
import { relations, sql } from "drizzle-orm";
import { blob, integer, sqliteTable, text } from "drizzle-orm/sqlite-core";

export const authors = sqliteTable("authors", {
  id: integer().primaryKey({ autoIncrement: true }),
  name: text().notNull().unique(),
});

export const books = sqliteTable("books", {
  id: text().primaryKey().$defaultFn(randomUUID),
  name: text().notNull(),
  authorId: integer().references(() => authors.id, { onDelete: "cascade" }),
  addedAt: integer({ mode: "timestamp_ms" }).$defaultFn(() => new Date()),
  listedAt: text().default(sql`(CURRENT_TIMESTAMP)`),
  isLent: integer({ mode: "boolean" }),
  tags: text({ mode: "json" }).$type<string[]>(),
  cover: blob({ mode: "buffer" }),
});

export const ofAuthors = relations(authors, ({ many }) => ({ books: many(books) }));
export const ofBooks = relations(books, ({ one }) => ({
  author: one(authors, { fields: [books.authorId], references: [authors.id] }),
}));
