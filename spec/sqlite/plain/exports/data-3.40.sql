INSERT INTO posts VALUES(1,7,replace(replace('a\r\nb','\r',char(13)),'\n',char(10)),X'00ff',0.10000000000000000555);
INSERT INTO "order" VALUES('k',1);
INSERT INTO users VALUES(7,'Zoë ‘q’ O''Neil',8);
INSERT INTO users VALUES(8,'update; 😀',NULL);
INSERT INTO sqlite_stat1 VALUES('users',NULL,'2');
INSERT INTO sqlite_stat1 VALUES('order','order','1 1');
INSERT INTO sqlite_stat1 VALUES('posts','by_author','1 1');
INSERT INTO sqlite_sequence VALUES('users',20);
INSERT INTO sqlite_sequence VALUES('posts',1);
