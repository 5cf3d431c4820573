// The application of the fixtures whose SQL depends on the options with which SQLite was compiled. Never change what it does.
import { openDatabase } from "rxraft/sqlite";

const MIGRATION = `
  CREATE TABLE people (id INTEGER PRIMARY KEY, round TEXT, name, place TEXT);
  CREATE INDEX people_by_sound ON people (soundex(name));
  CREATE TABLE answers (id INTEGER PRIMARY KEY, question TEXT, answer);
  CREATE VIRTUAL TABLE texts4 USING fts4(text);
  CREATE VIRTUAL TABLE texts5 USING fts5(text);
  CREATE VIRTUAL TABLE boxes USING rtree(id, low, high);
  INSERT INTO texts4 VALUES ('green tea'), ('black tea'), ('black coffee');
  INSERT INTO texts5 SELECT text FROM texts4;
  INSERT INTO boxes VALUES (1, 0, 10), (2, 20, 30);`;

/** For each option, an expression that needs it, and its value. */
const QUESTIONS = {
  SOUNDEX: ["soundex('Rupert')", "R163"],
  ENABLE_FTS3_PARENTHESIS: ["SELECT count(*) FROM texts4 WHERE text MATCH '(green OR black) NOT coffee'", 2],
  ENABLE_FTS5: ["SELECT count(*) FROM texts5('black')", 2],
  ENABLE_RTREE: ["SELECT id FROM boxes WHERE low <= 25 AND high >= 25", 2],
  ENABLE_GEOPOLY: ["geopoly_area('[[0,0],[4,0],[4,3],[0,0]]')", 6],
  ENABLE_MATH_FUNCTIONS: ["floor(sqrt(50))", 7],
  ENABLE_PERCENTILE: ["SELECT median(value) FROM json_each('[1,5,100]')", 5],
};

const transactions = {
  add({ sql }, round) {
    for (const name of ["ada", Buffer.from("alf"), "Robert", "Rupert", "Rubin"])
      sql`INSERT INTO people (round, name) VALUES (${round}, ${name})`;
  },
  // With LIKE_DOESNT_MATCH_BLOBS, this leaves the blob.
  deleteLike: ({ sql }, round) => void sql`DELETE FROM people WHERE round = ${round} AND name LIKE 'a%'`,
  // These two need ENABLE_UPDATE_DELETE_LIMIT.
  deleteLast: ({ sql }) => void sql`DELETE FROM people ORDER BY id DESC LIMIT 1`,
  placeFirst: ({ sql }, round) =>
    void sql`UPDATE people SET place = 'first' WHERE round = ${round} AND soundex(name) = 'R163' ORDER BY id LIMIT 1`,
  ask({ sql }, question) {
    const texts = ["INSERT INTO answers (question, answer) VALUES (", `, (${QUESTIONS[question][0]}))`];
    sql(Object.assign(texts, { raw: texts }), question);
  },
};

const rows = ({ sql }) => ({
  people: sql`SELECT round, CAST(name AS TEXT) AS name, typeof(name) AS type, place FROM people ORDER BY id`,
  answers: sql`SELECT question, answer FROM answers ORDER BY id`,
});

export function openSqliteOptions(node) {
  return openDatabase({ node, migrations: [MIGRATION], transactions, queries: { rows } });
}

/** Logs each of the statements once. */
export async function playRound(db, round) {
  for (const name of ["add", "deleteLike", "deleteLast", "placeFirst"]) await db.run(name, round);
  for (const question of Object.keys(QUESTIONS)) await db.run("ask", question);
}

/** What the query `rows` must give after these rounds. */
export function rowsAfter(rounds) {
  return {
    people: rounds.flatMap((round) => [
      { round, name: "alf", type: "blob", place: null },
      { round, name: "Robert", type: "text", place: "first" },
      { round, name: "Rupert", type: "text", place: null },
    ]),
    answers: rounds.flatMap(() => Object.entries(QUESTIONS).map(([question, [, answer]]) => ({ question, answer }))),
  };
}
