CREATE TABLE orders (id bigint PRIMARY KEY, state text) ENGINE = InnoDB CHARACTER SET utf8mb4;
CREATE TABLE resume_token (id int PRIMARY KEY, token mediumtext) ENGINE = InnoDB;
INSERT INTO resume_token VALUES (1, NULL);
