CREATE TABLE IF NOT EXISTS flows (
  shard         SMALLINT NOT NULL,
  flow_cursor   BIGINT NOT NULL,
  at            DATETIME(3) NOT NULL,
  type          VARCHAR(64) COLLATE utf8mb4_bin NOT NULL,
  order_id      VARCHAR(128) COLLATE utf8mb4_bin,
  promotion_id  VARCHAR(128) COLLATE utf8mb4_bin,
  flow          MEDIUMTEXT COLLATE utf8mb4_bin NOT NULL,
  PRIMARY KEY (shard, flow_cursor),
  INDEX flows_order_id (order_id)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4;
CREATE TABLE IF NOT EXISTS orders (
  order_id      VARCHAR(128) COLLATE utf8mb4_bin NOT NULL,
  state         VARCHAR(64) COLLATE utf8mb4_bin NOT NULL,
  pin           VARCHAR(128) COLLATE utf8mb4_bin,
  ip            VARCHAR(64) COLLATE utf8mb4_bin,
  channel       VARCHAR(64) COLLATE utf8mb4_bin,
  granted_at    DATETIME(3),
  pay_by        DATETIME(3),
  confirmed_at  DATETIME(3),
  returned_at   DATETIME(3),
  reason        VARCHAR(64) COLLATE utf8mb4_bin,
  log_index     BIGINT NOT NULL,
  PRIMARY KEY (order_id),
  INDEX orders_pin (pin),
  INDEX orders_state (state, pay_by)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4;
CREATE TABLE IF NOT EXISTS order_lines (
  order_id      VARCHAR(128) COLLATE utf8mb4_bin NOT NULL,
  promotion_id  VARCHAR(128) COLLATE utf8mb4_bin NOT NULL,
  quantity      BIGINT NOT NULL,
  granted_at    DATETIME(3) NOT NULL,
  PRIMARY KEY (order_id, promotion_id),
  INDEX order_lines_promotion_id (promotion_id, granted_at)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4;
CREATE TABLE IF NOT EXISTS promotions (
  promotion_id  VARCHAR(128) COLLATE utf8mb4_bin NOT NULL,
  shard         SMALLINT NOT NULL,
  title         VARCHAR(512) COLLATE utf8mb4_bin NOT NULL,
  starts_at     DATETIME(3),
  ends_at       DATETIME(3),
  price_cents   BIGINT,
  currency      VARCHAR(64) COLLATE utf8mb4_bin,
  original      BIGINT NOT NULL,
  added         BIGINT NOT NULL,
  remaining     BIGINT NOT NULL,
  held          BIGINT NOT NULL,
  confirmed     BIGINT NOT NULL,
  granted       BIGINT NOT NULL,
  returned      BIGINT NOT NULL,
  stopped       BOOLEAN NOT NULL,
  closed        VARCHAR(64) COLLATE utf8mb4_bin,
  closed_at     DATETIME(3),
  created_at    DATETIME(3) NOT NULL,
  terms         MEDIUMTEXT COLLATE utf8mb4_bin NOT NULL,
  counted_from  BIGINT NOT NULL,
  PRIMARY KEY (promotion_id)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4;
CREATE TABLE IF NOT EXISTS cursors (
  shard        SMALLINT NOT NULL,
  flow_cursor  BIGINT NOT NULL,
  history      VARCHAR(64) COLLATE utf8mb4_bin NOT NULL,
  at           DATETIME(3),
  PRIMARY KEY (shard)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4;
