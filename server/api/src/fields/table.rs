//! The table of promotion fields. [`Spec`] explains each part of an entry.
//!
//! Invariant: a new field goes last, because the CSV export has its columns in this order.

use qiang_engine::limits::{
    PAYMENT_TIMEOUT_MS_MAX, POOLS_MAX, QUANTITY_MAX, SKUS_MAX, WAITING_ORDERS_MAX, WINDOW_MS_MAX,
};

use super::Form::{self, Code, Count, Duration, Ids, KeyLimits, Limit, Money, Time, YesOrNo};
use super::{Flag, Spec};
use crate::cluster_config::{ATTEMPTS_MAX, RETENTION_MS_MAX};

/// Declares one variant of `Field` for each entry.
macro_rules! fields {
    ($($field:ident: $spec:expr;)*) => {
        /// A field of a promotion, or a spreadsheet column that supplements such a field.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Field { $($field),* }

        impl Field {
            pub const ALL: &[Field] = &[$(Field::$field),*];

            pub fn spec(self) -> &'static Spec {
                static SPECS: &[Spec] = &[$($spec),*];
                &SPECS[self as usize]
            }
        }
    };
}

fields! {
    Id: field("promotion_id", "promotion_id", Form::Id, ["Promotion ID", "活动编号"])
        .column("活动编号", "活动id 活动编码 活动号 活动代码 活動編號 促销编号 促销id 秒杀编号 秒杀id 抢购编号 \
            promoid saleid campaignid activityid promotionno promotioncode 编号 id promotion promo 活动");
    Title: field("title", "title", Form::Title, ["Title", "标题"])
        .flag("title", "TITLE", "Display name")
        .column("标题", "活动标题 活动名称 活动名 促销名称 標題 活動名稱 promotionname promotiontitle 名称 name \
            商品名称 商品标题 商品名 品名 productname 商品 product");
    Quantity: field("quantity", "quantity", Count(0, QUANTITY_MAX), ["Quantity", "数量"])
        .flag("quantity", "UNITS", "Units offered")
        .column("数量", "活动数量 活动库存 秒杀数量 秒杀库存 抢购数量 促销数量 投放数量 quantity 数量 數量 qty units \
            总数量 总量 总数 商品数量 件数 限量 促销库存 抢购库存 秒杀总量 活动限量 报名数量 promostock \
            promoqty salestock saleqty 库存 库存数量 库存数 总库存 庫存 stock inventory");
    Start: field("starts_at", "starts_at", Time, ["Start time", "开始时间"])
        .flag("starts-at", "TIME", "Grabs are refused before this time: RFC 3339, or +10m from now; \
            it can change until the sale has started and has had an order or its draw")
        .column("开始时间", "活动开始时间 秒杀开始时间 开抢时间 开售时间 起始时间 生效时间 開始時間 开始 活动开始 \
            starttime startat starts start begins begin begintime from 开卖时间 促销开始时间 salestart \
            salestarts 上架时间 活动时间 秒杀时间 抢购时间 起止时间 活动时段 活动周期 场次时间 秒杀场次 \
            活动场次 场次 时间段 时段 时间 period time releasedate releasetime launchdate launchtime \
            发售时间 发售日期");
    StartDay: field("start_date", "", Time, ["Start date", "开始日期"])
        .column("开始日期", "活动开始日期 起始日期 開始日期 活动日期 秒杀日期 抢购日期 促销开始日期 日期 date");
    End: field("ends_at", "ends_at", Time, ["End time", "结束时间"])
        .flag("ends-at", "TIME", "Grabs are refused from this time on: RFC 3339, or +2h from now")
        .column("结束时间", "活动结束时间 秒杀结束时间 截止时间 终止时间 失效时间 結束時間 结束 活动结束 截止 \
            endtime endat ends end until to 促销结束时间 saleend saleends 下架时间");
    EndDay: field("end_date", "", Time, ["End date", "结束日期"])
        .column("结束日期", "活动结束日期 截止日期 結束日期 促销结束日期 促销截止日期");
    Zone: field("time_zone", "", Form::Zone, ["Time zone", "时区"])
        .column("时区", "");
    PerPin: field("per_pin", "limits.per_pin", Limit("人|账号|用户|id"), ["Limit per customer", "每人限购"])
        .flag("per-pin", "UNITS", "Maximum units per pin (buyer account id), over all its held and \
            confirmed orders, or none")
        .column("每人限购", "每人限量 单人限购 每id限购 单id限购 每账号限购 账号限购 每用户限购 单用户限购 用户限购 \
            每人限購 限购每人 每人 peraccount perperson percustomer peruser perbuyer 限购 purchaselimit \
            limit 每人限购量 限购量 个人限购 customerlimit customerpurchaselimit");
    PerOrder: field("per_order", "limits.per_order", Limit("单|次|笔"), ["Limit per order", "每单限购"])
        .flag("per-order", "UNITS", "Maximum units per order, or none")
        .column("每单限购", "单笔限购 单次限购 每次限购 订单限购 每單限購 限购每单 每单 orderlimit 每单限购量");
    PerIp: field("per_ip", "limits.per_ip", Limit("ip"), ["Limit per IP address", "每 IP 限购"])
        .flag("per-ip", "UNITS", "Maximum units per IP address, over all its held and confirmed orders, or none")
        .column("每IP限购", "单ip限购 ip限购 限购每ip 每ip iplimit");
    // The price flags depend on each other, so they are declared in the command line's own code.
    OriginalPrice: field("original_price", "price.original_cents", Money, ["Original price", "原价"])
        .column("原价", "商品原价 原價 日常价 划线价 市场价 吊牌价 零售价 日常售价 原售价 regularprice listprice \
            normalprice originalcents originalpricecents priceoriginalcents 常规售价 建议零售价 rrp msrp \
            retailprice compareatprice");
    Price: field("promotion_price", "price.promotion_cents", Money, ["Sale price", "活动价"])
        .column("活动价", "活动价格 秒杀价 秒杀价格 抢购价 促销价 活動價 优惠价 折扣价 特价 现价 saleprice promoprice \
            flashprice discountprice promotioncents promotionpricecents pricepromotioncents 售价 价格 price \
            促销价格 dealprice offerprice 销售价 销售价格 sellingprice");
    Currency: field("currency", "price.currency", Form::Currency, ["Currency", "币种"])
        .column("币种", "货币 pricecurrency");
    Skus: field("sku_ids", "sku_ids", Ids(SKUS_MAX), ["SKUs", "SKU"])
        .flag("sku", "SKU_ID", "A SKU that the promotion sells; can be repeated, and replaces the whole list")
        .column("SKU", "skus skuid sku编号 sku编码 商品sku 商品编号 商品编码 商品id 货号 productid");
    Channels: field("channels", "channels", Form::Channels, ["Sales channels", "渠道"])
        .flag("channels", "CHANNELS", "The sales channels that may sell it: app, wechat, qq, web, or declared ones")
        .column("渠道", "销售渠道 活动渠道 投放渠道 channel");
    PaymentTimeout: field("payment_timeout", "payment_timeout_ms", Duration(PAYMENT_TIMEOUT_MS_MAX),
            ["Payment window", "支付时限"])
        .flag("payment-timeout-ms", "MS", "How long an order is held for payment: milliseconds, or a \
            duration such as 15m")
        .column("支付时限", "付款时限 支付超时 支付超时时间 paymenttimeoutms timetopay minutestopay");
    UnpaidPerPin: field("unpaid_per_pin", "limits.unpaid_per_pin", Limit("人"),
            ["Unpaid orders per customer", "每人超时未付次数上限"])
        .hints("Blocks a customer after this many orders expire unpaid", "达到次数后失去抢购资格")
        .flag("unpaid-per-pin", "ORDERS", "Refuse a pin (buyer account id) once this many of its orders \
            have expired unpaid, or none")
        .column("未支付次数上限", "unpaidperaccount");
    Ipv6Prefix: field("ipv6_prefix", "limits.ipv6_prefix", Code(1, 128), ["IPv6 prefix length", "IPv6 前缀长度"])
        .hints("Use 64 to count a household as one address", "64：同一户宽带算一个 IP")
        .flag("ipv6-prefix", "BITS", "Count IPv6 addresses that share this many leading bits as one \
            address, 1 to 128, or none; a new limit per IP address sets 64")
        .column("IPv6前缀", "");
    RateAttempts: field("rate_attempts", "rate.attempts", Count(0, ATTEMPTS_MAX), ["Requests per window", "限流次数"])
        .flag("rate-attempts", "COUNT", "Rate limit: grab attempts accepted per window, or none")
        .column("限流次数", "");
    RateWindow: field("rate_window", "rate.window_ms", Duration(WINDOW_MS_MAX), ["Rate limit window", "限流窗口"])
        .flag("rate-window-ms", "MS", "Length of the rate limit window: milliseconds, or a duration such as 1s")
        .column("限流窗口", "ratewindowms");
    Kind: field("kind", "kind", Code(0, u32::MAX as u64), ["Kind number", "类型编号"])
        .flag("kind", "KIND", "The shop's own number for the kind of promotion")
        .column("类型编号", "");
    WaitingList: field("waiting_list", "waiting_list.max", Count(1, WAITING_ORDERS_MAX as u64),
            ["Waiting list size", "候补人数上限"])
        .flag("waiting-list", "ORDERS", "Keep a waiting list of at most this many orders, or none")
        .column("候补人数上限", "waitinglistmax 候补人数上限 候补上限");
    DrawAt: field("draw_at", "draw.at", Time, ["Draw date", "抽签时间"])
        .flag("draw-at", "TIME", "Grant nothing until a draw among the waiting orders at this time; a \
            draw can be added only at creation, and needs a waiting list")
        .column("抽签时间", "drawtime 抽签时间 开奖时间");
    Pools: field("pools", "pools", Ids(POOLS_MAX), ["Stock pools", "库存池"])
        .flag("pool", "PROMOTION_ID", "A promotion whose stock and limits this one shares; can be \
            repeated, up to four times")
        .column("库存池", "共享库存池");
    PerKey: field("per_key", "limits.per_key", KeyLimits, ["Limits per key", "按标识限购"])
        .hints("For example, card=1, device=2. Every order must include these keys",
            "如 card=1, device=2；每次抢购都必须带上这些标识")
        .flag("per-key", "NAME=UNITS", "Maximum units per value of a grab's key, such as card=1 or \
            card=none; can be repeated")
        .column("按标识限购", "");
    LimitPeriod: field("limit_period", "limits.period_ms", Duration(RETENTION_MS_MAX),
            ["Limit period", "限购周期"])
        .hints("Applies to the limits per customer, IP address and key. Leave blank for the whole sale",
            "适用于按账号、IP 和标识的限购；不填则整场累计")
        .flag("limit-period-ms", "MS", "The limits per pin, IP address and key count only the grants of \
            this period: milliseconds, a duration such as 1d, or none")
        .column("限购周期", "limitperiodms periodms");
    UnpaidCountsCancels: field("unpaid_counts_cancels", "limits.unpaid_counts_cancels", YesOrNo,
            ["Count cancelled orders as unpaid", "取消计入未支付"])
        .flag("unpaid-counts-cancels", "BOOL", "A buyer's own cancel of an unpaid order counts for \
            --unpaid-per-pin too")
        .column("取消计入未支付", "");
    RatePerPin: field("rate_per_pin", "rate.per_pin", Count(1, QUANTITY_MAX),
            ["Requests per customer", "每人限流次数"])
        .flag("rate-per-pin", "COUNT", "Rate limit: grab attempts accepted per window from one pin, or none")
        .column("每人限流次数", "");
    RatePerIp: field("rate_per_ip", "rate.per_ip", Count(1, QUANTITY_MAX),
            ["Requests per IP address", "每 IP 限流次数"])
        .flag("rate-per-ip", "COUNT", "Rate limit: grab attempts accepted per window from one IP address, or none")
        .column("每IP限流次数", "");
    StrictList: field("waiting_list_strict", "waiting_list.strict", YesOrNo,
            ["Keep units for the first in line", "为候补队首保留库存"])
        .flag("waiting-list-strict", "BOOL", "Keep free units for the first waiting order until there are \
            enough for it")
        .column("候补严格排队", "");
    ListPaymentTimeout: field("waiting_list_payment_timeout", "waiting_list.payment_timeout_ms",
            Duration(PAYMENT_TIMEOUT_MS_MAX), ["Waiting list payment window", "候补支付时限"])
        .flag("waiting-list-payment-timeout-ms", "MS", "How long an order from the waiting list is held for \
            payment: milliseconds, a duration such as 1d, or none; such an order never counts as unpaid")
        .column("候补支付时限", "waitinglistpaymenttimeoutms");
    CountWaiting: field("count_waiting", "limits.count_waiting", YesOrNo,
            ["Count waiting orders towards the limits", "候补订单计入限购"])
        .flag("count-waiting", "BOOL", "Whether waiting orders count towards the limits; if false, the \
            limits are checked when such an order is served")
        .column("候补计入限购", "");
}

type Text = &'static str;

const fn field(name: Text, path: Text, form: Form, labels: [Text; 2]) -> Spec {
    Spec {
        name,
        path,
        form,
        labels,
        hints: None,
        flag: None,
        chinese_heading: "",
        other_headings: "",
    }
}

impl Spec {
    const fn hints(mut self, english: Text, chinese: Text) -> Self {
        self.hints = Some([english, chinese]);
        self
    }

    const fn flag(mut self, long: Text, value_name: Text, help: Text) -> Self {
        self.flag = Some(Flag { long, value_name, help });
        self
    }

    const fn column(mut self, chinese_heading: Text, other_headings: Text) -> Self {
        self.chinese_heading = chinese_heading;
        self.other_headings = other_headings;
        self
    }
}
