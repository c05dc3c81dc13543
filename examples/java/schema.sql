-- The tables of FlashSale.java and of examples/php/checkout.php, for MySQL or PostgreSQL.
-- Ids are case-sensitive. So in MySQL, first run: ALTER DATABASE COLLATE utf8mb4_bin

-- The ordinary stock.
CREATE TABLE products (
    sku VARCHAR(128) PRIMARY KEY,
    units INT NOT NULL CHECK (units >= 0)
);

-- The units that are set aside for a sale, and not yet sold.
CREATE TABLE sales (
    sale_id VARCHAR(128) PRIMARY KEY,
    sku VARCHAR(128) NOT NULL,
    units INT NOT NULL CHECK (units >= 0)
);

-- How many order numbers a buyer has used up in a sale. It must never fall.
CREATE TABLE order_counters (
    pin VARCHAR(128),
    sale_id VARCHAR(128),
    used INT NOT NULL,
    PRIMARY KEY (pin, sale_id)
);

-- An order is `unpaid`, `paid`, and then `settled`. Only in that state, ship its `kept` units.
-- The other states are `cancelled`, `returned` and `charged_back`.
-- `paid_at` is RFC 3339, with its zone. It is text, because MySQL exports its time types without one.
CREATE TABLE orders (
    order_id VARCHAR(32) PRIMARY KEY,
    pin VARCHAR(128) NOT NULL,
    sale_id VARCHAR(128) NOT NULL,
    sku VARCHAR(128) NOT NULL,
    quantity INT NOT NULL,
    unit_cents BIGINT NOT NULL,
    state VARCHAR(16) NOT NULL,
    payment_id VARCHAR(128) UNIQUE,
    kept INT NOT NULL,
    paid_at VARCHAR(32)
);
CREATE INDEX orders_by_state ON orders (state, sale_id, pin);

-- Every payment whose notice or chargeback has arrived.
CREATE TABLE payments (
    payment_id VARCHAR(128) PRIMARY KEY
);

-- `refund_id` is the payment provider's idempotency key.
CREATE TABLE refunds (
    refund_id VARCHAR(160) PRIMARY KEY,
    payment_id VARCHAR(128) NOT NULL,
    cents BIGINT NOT NULL,
    reason VARCHAR(64) NOT NULL,
    sent INT NOT NULL
);
