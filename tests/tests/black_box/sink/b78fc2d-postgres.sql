CREATE TABLE IF NOT EXISTS flows (
  shard         SMALLINT NOT NULL,
  flow_cursor   BIGINT NOT NULL,
  at            timestamptz(3) NOT NULL,
  type          text COLLATE "C" NOT NULL,
  order_id      text COLLATE "C",
  promotion_id  text COLLATE "C",
  flow          text NOT NULL,
  PRIMARY KEY (shard, flow_cursor)
);
CREATE INDEX IF NOT EXISTS flows_order_id ON flows (order_id);
CREATE TABLE IF NOT EXISTS orders (
  order_id      text COLLATE "C" NOT NULL,
  state         text COLLATE "C" NOT NULL,
  pin           text COLLATE "C",
  ip            text COLLATE "C",
  channel       text COLLATE "C",
  granted_at    timestamptz(3),
  pay_by        timestamptz(3),
  confirmed_at  timestamptz(3),
  returned_at   timestamptz(3),
  reason        text COLLATE "C",
  log_index     BIGINT NOT NULL,
  PRIMARY KEY (order_id)
);
CREATE INDEX IF NOT EXISTS orders_pin ON orders (pin);
CREATE INDEX IF NOT EXISTS orders_state ON orders (state, pay_by);
CREATE TABLE IF NOT EXISTS order_lines (
  order_id      text COLLATE "C" NOT NULL,
  promotion_id  text COLLATE "C" NOT NULL,
  quantity      BIGINT NOT NULL,
  granted_at    timestamptz(3) NOT NULL,
  PRIMARY KEY (order_id, promotion_id)
);
CREATE INDEX IF NOT EXISTS order_lines_promotion_id ON order_lines (promotion_id, granted_at);
CREATE TABLE IF NOT EXISTS promotions (
  promotion_id  text COLLATE "C" NOT NULL,
  shard         SMALLINT NOT NULL,
  title         text NOT NULL,
  starts_at     timestamptz(3),
  ends_at       timestamptz(3),
  price_cents   BIGINT,
  currency      text COLLATE "C",
  original      BIGINT NOT NULL,
  added         BIGINT NOT NULL,
  remaining     BIGINT NOT NULL,
  held          BIGINT NOT NULL,
  confirmed     BIGINT NOT NULL,
  granted       BIGINT NOT NULL,
  returned      BIGINT NOT NULL,
  stopped       BOOLEAN NOT NULL,
  closed        text COLLATE "C",
  closed_at     timestamptz(3),
  created_at    timestamptz(3) NOT NULL,
  terms         text NOT NULL,
  counted_from  BIGINT NOT NULL,
  PRIMARY KEY (promotion_id)
);
CREATE TABLE IF NOT EXISTS cursors (
  shard        SMALLINT NOT NULL,
  flow_cursor  BIGINT NOT NULL,
  history      text COLLATE "C" NOT NULL,
  at           timestamptz(3),
  PRIMARY KEY (shard)
);
