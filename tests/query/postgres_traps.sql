CREATE TABLE t (id int PRIMARY KEY, name text, balance numeric(12,2), tags text[], booked timestamptz, extra jsonb)
INSERT INTO t VALUES (1, 'dave', 10.50, '{a,b}', '2026-01-31T10:30:00Z', '{"a": 1}'), (2, 'a_b', -0.5, '{}', '2026-01-31 12:30:00+02', NULL)
INSERT INTO t (id) VALUES (3)
INSERT INTO t (id, name) VALUES (4, '2026-01-31T10:30:00Z'), (5, '2026-01-31T12:30:00+02:00'), (6, '10'), (7, '9')
UPDATE t SET extra = 'null' WHERE id = 2
SELECT id / 2 FROM t
SELECT balance::int FROM t
SELECT tags[1] FROM t
SELECT name LIKE 'a\_b' FROM t
SELECT concat(name, NULL) FROM t
SELECT booked::text FROM t
SELECT booked::date FROM t
SELECT substring(name from 'd.') FROM t
SELECT name::int FROM t
SELECT (SELECT id FROM t)
SELECT nmae FROM t
SELECT name FROM t
SELECT id FROM t WHERE id = '1'
SELECT id FROM t WHERE id = 1.0
SELECT CASE WHEN id = 1 THEN 0 ELSE balance END FROM t
SELECT round(balance), round(balance, 1), length(name) FROM t
SELECT id, id, t.* FROM public.t
SELECT id FROM t WHERE id = ANY(ARRAY[1, 3])
SELECT '2026-01-31 10:30+02'::timestamptz
SELECT extra ->> 'a', extra IS NULL, jsonb_typeof(extra) FROM t
SELECT id FROM t ORDER BY id FETCH FIRST 2 ROWS ONLY
SELECT id FROM t WHERE id = 1 FOR UPDATE
VALUES (1, 'a'), (2.5, NULL)
SELECT date_trunc('month', booked), extract(epoch from booked), to_char(booked, 'YYYY-MM') FROM t
SELECT string_agg(name, ',' ORDER BY id) FROM t
SELECT name ~ '^d' FROM t
SELECT DISTINCT ON (booked) id FROM t ORDER BY booked, id
SELECT name FROM t ORDER BY name
SELECT id FROM t ORDER BY balance DESC, id
SELECT count(DISTINCT name), count(DISTINCT booked), min(name), max(name) FROM t
SELECT id FROM t WHERE name = '2026-01-31T10:30:00Z'
SELECT a.id, b.id FROM t a JOIN t b ON a.name = b.name
SELECT id FROM t WHERE id NOT IN (1, NULL)
SELECT sum(id), avg(id), sum(balance), avg(balance), count(*) FROM t WHERE false
SELECT sum(id), avg(id), sum(balance), avg(balance), count(*) FROM t
SELECT 2147483647 + id FROM t
SELECT 1 / (id - 1) FROM t
SELECT -7 / 2, -7 % 2, 1 / 3.0, 2.5::int, 2.5::float8::int, 2 ^ 3, -2147483648, 0.1::float8 + 0.2
INSERT INTO t (id, name) VALUES (1, 'x')
INSERT INTO t (id, balance) VALUES (1, 1.005) ON CONFLICT (id) DO UPDATE SET balance = t.balance + excluded.balance RETURNING *
INSERT INTO t (id) VALUES (8), (8) ON CONFLICT (id) DO UPDATE SET name = 'twice'
INSERT INTO t (id) VALUES (8), (8) ON CONFLICT DO NOTHING
UPDATE t SET name = name
UPDATE t SET name = balance, balance = id WHERE id = 1 RETURNING name, balance
DELETE FROM t WHERE balance < 0 RETURNING id
CREATE TABLE numbered (id serial PRIMARY KEY, name text)
INSERT INTO numbered (name) VALUES ('a'), ('b') RETURNING id
