-- The schema of a ticket shop, as its migrations have left it. Each table gets a view with the columns
-- `k`, `up` and `v`, whose key is `k`.
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS
  $$ BEGIN NEW.created_at := clock_timestamp(); RETURN NEW; END $$;
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS
  $$ BEGIN NEW.updated_at := clock_timestamp(); RETURN NEW; END $$;
CREATE FUNCTION index_words() RETURNS trigger LANGUAGE plpgsql AS
  $$ BEGIN NEW.words := to_tsvector('simple', NEW.v); RETURN NEW; END $$;

CREATE TABLE countries (k int PRIMARY KEY, up int, v varchar(5));
CREATE TABLE cities (k int PRIMARY KEY, up int NOT NULL REFERENCES countries, v text);
CREATE TABLE venues (id serial PRIMARY KEY, k int UNIQUE, up int REFERENCES cities, v text, created_at timestamptz);
CREATE TABLE halls (k int PRIMARY KEY, up int REFERENCES venues (k) ON DELETE CASCADE, v text);
CREATE TABLE seats (k int PRIMARY KEY, up int REFERENCES halls ON DELETE RESTRICT ON UPDATE CASCADE, v text);
CREATE TABLE genres (k int PRIMARY KEY, up int REFERENCES genres ON DELETE SET NULL, v text UNIQUE);
CREATE TABLE artists (k int PRIMARY KEY, up int REFERENCES genres, v text, updated_at timestamptz);
CREATE TABLE shows (k int PRIMARY KEY, up int REFERENCES artists, v text, words tsvector NOT NULL);
CREATE TABLE customers (k int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, up int REFERENCES cities, v text);
CREATE TABLE orders (k int PRIMARY KEY, up int REFERENCES customers, v text) PARTITION BY RANGE (k);
CREATE TABLE orders_old PARTITION OF orders FOR VALUES FROM (0) TO (2);
CREATE TABLE orders_new PARTITION OF orders FOR VALUES FROM (2) TO (100);
CREATE TABLE tickets (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, k int, up int REFERENCES orders, v text);
CREATE TABLE payments (k int, up int REFERENCES orders, v text) PARTITION BY HASH (k);
CREATE TABLE payments_0 PARTITION OF payments FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE payments_1 PARTITION OF payments FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE TABLE reviews (id text PRIMARY KEY, k int UNIQUE, up int REFERENCES shows, v text);
CREATE TABLE coupons (k int PRIMARY KEY DEFERRABLE, up int REFERENCES customers);
CREATE UNLOGGED TABLE visits (k int PRIMARY KEY, up int GENERATED ALWAYS AS IDENTITY, v text);

CREATE TRIGGER stamp BEFORE INSERT ON venues FOR EACH ROW EXECUTE FUNCTION stamp();
CREATE TRIGGER touch BEFORE UPDATE ON artists FOR EACH ROW EXECUTE FUNCTION touch();
CREATE TRIGGER index_words BEFORE INSERT OR UPDATE OF v ON shows FOR EACH ROW EXECUTE FUNCTION index_words();
