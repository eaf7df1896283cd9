CREATE TABLE invoices (id bigint GENERATED ALWAYS AS IDENTITY, cents bigint NOT NULL);
CREATE VIEW totals AS SELECT count(*) AS invoices FROM invoices;
CREATE VIEW drafts AS SELECT * FROM invoices;
