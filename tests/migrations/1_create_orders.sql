CREATE TABLE orders (id bigint PRIMARY KEY, note text);

-- One row for each time that a handler has taken effect. There is no constraint, so that duplicates show.
CREATE TABLE effects (number bigint GENERATED ALWAYS AS IDENTITY, kind text NOT NULL, id bigint NOT NULL);
