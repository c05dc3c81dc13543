//! The headings that the exports and templates of shop systems use. They are only suggested,
//! because the same words may mean something else in another shop's file.
//!
//! Case, spaces, punctuation and remarks in brackets are ignored when a heading is looked up.
//!
//! Under such a heading, as in `max_cart_qty`, a limit of 0 means none. Elsewhere it is refused.

use qiang_api::fields::Field;

/// The headings that suggest one field, separated by `|`. An earlier heading is preferred.
#[derive(Debug)]
pub(crate) struct ShopHeadings {
    pub field: Field,
    /// These are also preferred to a known but general heading, such as Price or Stock.
    pub specific: &'static str,
    /// These are suggested only if no other column has the field.
    pub general: &'static str,
}

/// The sale price precedes the original price and the SKU precedes the id, because the suggestion
/// for the later field depends on the earlier one.
pub(crate) const SHOP_HEADINGS: [ShopHeadings; 11] = [
    ShopHeadings {
        field: Field::Skus,
        specific: "Seller SKU|Variant SKU|Item SKU|Merchant SKU|SKU Ref. No.|Product SKU|SKU code|\
            Product Code/SKU|Custom label|Variation ID|Variant ID|商家SKU编码|SKU商家编码|商家编码|规格编码|\
            规格ID|店内码/货号|商品货号",
        general: "Product code|Item code|Item number|Item no.|Item ID|Article number|Article no.|\
            Artikelnummer|Artikelnr.|Art.-Nr.|Reference|店内码|商品代码|产品编号|产品编码|产品ID|宝贝ID|款号|\
            商品番号|Parent SKU|ASIN|Barcode|UPC|EAN|GTIN|商品条码|商品条形码|条形码|条码|UPC码",
    },
    ShopHeadings {
        field: Field::Id,
        specific: "",
        general: "Deal ID|Offer ID|Flash sale ID|Ticket code|Ticket ID|Code|Handle|秒杀活动ID|秒杀活动编号|\
            秒杀商品ID|票种编号",
    },
    ShopHeadings {
        field: Field::Title,
        specific: "",
        general: "Deal name|Deal title|Campaign name|Ticket name|Ticket type|Product title|Item name|\
            Item title|Listing title|Artikelname|秒杀活动名称|秒杀名称|秒杀标题|产品名称|宝贝标题|宝贝名称|票种名称|票种",
    },
    ShopHeadings {
        field: Field::Quantity,
        specific: "Campaign stock|Promotion stock|Flash sale stock|Flash sale quantity|Deal quantity|\
            Deal stock|Committed units|Committed quantity|Promotion quantity|Promo quantity|\
            Sale quantity|Flash promotion count|Seckill stock|Quota|秒杀库存总量|秒杀总库存|秒杀库存数量|秒杀限量|\
            活动总库存|活动库存数量|活动商品库存|当日活动库存|每日活动库存|报名库存|直播库存|直播间库存|限量总数|投放库存",
        general: "Quantity available|Available quantity|Ticket quantity|Total quantity|Capacity|\
            Quantity to sell on Facebook|Variant Inventory Qty|Inventory quantity|Stock quantity|\
            Current stock|Current stock level|Stock level|Stock on hand|On hand|Available|Menge|\
            Bestand|商品库存|可售库存|可用库存|当前库存|现货库存|宝贝数量|门票数量|在庫数",
    },
    ShopHeadings {
        field: Field::Price,
        specific: "Special price|Campaign price|Flash sale price|Flash promotion price|Seckill price|\
            Promotional price|Discounted price|Online sale price|Offer sale price|Now price|\
            Angebotspreis|Aktionspreis|Sonderpreis|限时价|限时抢购价|限时折扣价|秒杀售价|活动售价|活动报名价|报名价|\
            直播价|直播间价|直播间价格|专享价|闪购价|团购价|拼团价|折后价|セール価格",
        general: "Variant Price|Ticket price|Your price|Preis|票价|商品价格|商品售价|販売価格",
    },
    ShopHeadings {
        field: Field::OriginalPrice,
        specific: "",
        general: "Variant Compare At Price|Was price|Old price|Standard price|Base price|Full price|\
            Current price|Market price|Comparison price|Strikethrough price|UVP|一口价|京东价|单买价|门市价|\
            门店价|专柜价|日销价|划线价格|商品原价格|通常価格",
    },
    ShopHeadings {
        field: Field::Currency, specific: "", general: "Currency code|币别|货币代码"
    },
    ShopHeadings {
        field: Field::Start,
        specific: "Sale price effective date|Special price start|Special price from date|\
            Special from date|Date sale price starts|Sale start date|Sale start time|Sale from date|\
            Sales start|Sales start date|Sales start time|Promo start|Promo start date|\
            Promo start time|Promotion start|Promotion start date|Promotion start time|\
            Campaign start time|Deal start date|Deal start time|Discount from|Discount start date|\
            On sale date|Aktionsbeginn|秒杀开始日期|抢购开始时间|售卖开始时间|销售开始时间|折扣开始时间|开票时间|\
            上链接时间|生效时段|秒杀时段|抢购时段",
        general: "Valid from|Effective date|Available from|Time slot|Time slots|Slot|Slots|Beginn|\
            生效日期|直播日期|直播时间|开播时间|每日时段|販売開始日時",
    },
    ShopHeadings {
        field: Field::End,
        specific: "Special price end|Special price to date|Special to date|Date sale price ends|\
            Sale end date|Sale end time|Sales end|Sales end date|Sales end time|Promo end|\
            Promo end date|Promo end time|Promotion end|Promotion end date|Promotion end time|\
            Campaign end time|Deal end date|Deal end time|Discount to|Discount end date|\
            Off sale date|Aktionsende|秒杀结束日期|抢购结束时间|售卖结束时间|销售结束时间|折扣结束时间|停售时间|下链接时间",
        general: "Valid to|Valid until|Available until|Ende|失效日期|下播时间|販売終了日時",
    },
    ShopHeadings {
        field: Field::PerPin,
        specific: "",
        general: "Buyer purchase limit|Purchase limit per buyer|Purchase limit per user|\
            Quantity limit per user|Max quantity per customer|Flash promotion limit|每个用户限购数量|\
            每个用户限购|每位用户限购|每人最多购买|每人可购数量|单个买家限购|买家限购|累计限购|总限购数量",
    },
    ShopHeadings {
        field: Field::PerOrder,
        specific: "",
        general: "Max order quantity|Maximum order quantity|Maximum purchase quantity|Max cart qty|\
            Max sale qty|Maximum per order|Tickets per order|单次购买上限|单次购买个数|每单最多购买|每单限量",
    },
];

/// The quantity headings under which a shop system lists its current stock.
pub(crate) const CURRENT_STOCK: &str = "Variant Inventory Qty|Inventory quantity|Stock quantity|\
    Current stock|Current stock level|Stock level|Stock on hand|On hand|Available|Bestand|\
    Quantity to sell on Facebook|商品库存|可售库存|可用库存|当前库存|现货库存|在庫数";
