// Translates what the cluster's checks have found. As in gettext, the node's English sentence is the
// key, and each `{}` stands for a value. A sentence without a translation is shown as it is.
//
// Invariant: every sentence of the checks is listed here. A test beside the checks compares the two.

import { t, textIfKnown } from "./language.js";

const CHINESE = {
  "and {} more": "另有 {0} 项",
  "split brain: the generation at {} sells instead": "脑裂：正在售卖的是位于 {0} 的那一代集群",
  "Run `qiang status`, which says how to resolve it": "运行 `qiang status`，它会给出解决办法",
  "Run `qiang status` for the cause": "运行 `qiang status` 查看原因",
  "node {} was replaced or removed, and sells nothing": "节点 {0} 已被取代或移除，不再售卖",
  "Check a node of the cluster that continues": "请检查继续运行的集群中的节点",
  "another cluster at {} has the same units": "位于 {0} 的另一个集群持有同一批库存",
  "another generation was seen at {}": "在 {0} 发现了另一代集群",
  "the cluster that this one replaces can still win if it returns": "被本集群取代的旧集群恢复联系后仍可能胜出",
  "Once buyers reach only this cluster and its paid orders are recovered, run `qiang raft take-over`":
    "确认买家只访问本集群、已支付订单也已找回后，运行 `qiang raft take-over`",
  "this cluster may lack orders, and sells nothing yet": "本集群可能缺少订单，尚未开始售卖",
  "Recover the paid orders first, and then run `qiang raft take-over`":
    "先找回已支付的订单，再运行 `qiang raft take-over`",
  "Start it or repair its network, because the cluster has no quorum": "集群没有多数派，请启动该节点或修复它的网络",
  "there is no leader with a quorum": "没有获得多数派支持的主节点",
  "the default rate limit is 0, so every sale without its own refuses all grabs":
    "默认限流为 0，未单独设置限流的活动会拒绝所有抢购",
  "the election waits for node {}, which must be kept": "选举正在等待节点 {0}，必须保留该节点",
  "the replicas on nodes {} differ": "节点 {0} 上的副本不一致",
  "no leader accepts writes": "没有可写入的主节点",
  "sales have stopped: {}": "售卖已停止：{0}",
  "the disk of node {} is stalled": "节点 {0} 的磁盘已卡住",
  "Repair or replace that disk, and restart no other node meanwhile": "修复或更换该磁盘，在此期间不要重启其他节点",
  "Keep each faulted or stalled node running, and run `qiang status` for the next steps":
    "保持存储故障或磁盘卡住的节点运行，并运行 `qiang status` 查看后续步骤",
  "Keep each faulted or stalled node running": "保持存储故障或磁盘卡住的节点运行",
  "Start the voters that are down, wait ten seconds, and then ask each of the other voters with `qiang status --server ADDRESS` whether the election waits":
    "启动已停止的投票节点，等待十秒，再用 `qiang status --server ADDRESS` 逐个查询其他投票节点，确认选举是否在等待",
  "the disk of node {} is too slow for a failover": "节点 {0} 的磁盘太慢，无法完成故障切换",
  "Use a faster disk, or raise peer.election_timeout_ms": "换用更快的磁盘，或调大 peer.election_timeout_ms",
  "node {} does not respond to node {}": "节点 {0} 不响应节点 {1}",
  "Repair the network between them": "修复两者之间的网络",
  "node {} ({}) is {}": "节点 {0}（{1}）：{2}",
  "Start it, wait until it has caught up, or remove it": "启动该节点、等它追上进度，或将它移除",
  "A recovery has not finished on the responding node": "响应的节点尚未完成灾难恢复",
  "{} of {} ready": "{1} 个节点中 {0} 个就绪",
  "a Raft group has no quorum": "有一个 Raft 组失去了多数派",
  "the voters are not the planned ones": "投票节点与规划不一致",
  "grabs are stored in one data centre, {}": "订单只保存在机房 {0}",
  "Restore the other data centre": "恢复另一个机房",
  "sales wait for the other data centre": "售卖正在等待另一个机房",
  "the loss of data centre {} can lose acknowledged grabs": "机房 {0} 损毁时可能丢失已确认的订单",
  "Add a node in the other data centre": "在另一个机房添加节点",
  "Run two nodes in each of two data centres": "在两个机房各运行两个节点",
  "despite the witness, the loss of site {} stops sales": "虽有仲裁节点，站点 {0} 故障时仍会停售",
  "Run one witness, and one or two nodes in each of two data centres, equally many in both":
    "运行一个仲裁节点，并在两个机房各运行一个或两个节点，两边数量相同",
  "voters: {}": "投票节点：{0}",
  "the nodes run {}": "节点版本：{0}",
  "Finish the upgrade, or roll it back": "完成升级，或者回滚",
  "node {} runs an older binary": "节点 {0} 运行的是旧版程序",
  "Restart it with the binary of the others": "用其他节点的程序版本重启它",
  "there is no leader": "没有主节点",
  "node {} leads, in data centre {}": "主节点是机房 {1} 的节点 {0}",
  "Name a data centre that `qiang status` lists": "指定 `qiang status` 列出的机房",
  "First repair a node in data centre {}": "请先修复机房 {0} 的节点",
  "no node is in data centre {}": "机房 {0} 没有节点",
  "Run `{}`": "运行 `{0}`",
  "the clock of node {} is off by {} ms": "节点 {0} 的时钟偏差 {1} 毫秒",
  "Check `chronyc tracking` on that machine": "在该机器上查看 `chronyc tracking`",
  "the clock of node {} has not been compared yet": "节点 {0} 的时钟尚未比对",
  "Check again in a few seconds": "几秒后再检查",
  "they agree within {} ms": "偏差不超过 {0} 毫秒",
  "Give it more memory, or lower order_retention_ms": "增加内存，或调低 order_retention_ms",
  "Repair its stalled disk, or stop the node": "修复它卡住的磁盘，或停止该节点",
  "the memory of node {} is full": "节点 {0} 内存已满",
  "node {} needs {} % of its budget": "节点 {0} 已占用内存预算的 {1}%",
  "node {} does not report its memory": "节点 {0} 未上报内存",
  "Read its metric qiang_memory_needed_bytes": "查看它的指标 qiang_memory_needed_bytes",
  "no node needs more than {} % of its budget": "各节点占用的内存均不超过预算的 {0}%",
  "node {} has {} GiB free": "节点 {0} 剩余 {1} GiB",
  "Enlarge the disks": "扩容磁盘",
  "node {} does not report its free space": "节点 {0} 未上报磁盘余量",
  "Run `df` on its data directory": "对它的数据目录运行 `df`",
  "no node reports its free space": "没有节点上报磁盘余量",
  "every node has {} GiB free or more": "每个节点至少剩余 {0} GiB",
  "the {} certificate of node {} ends at {}": "节点 {1} 的 {0} 证书在 {2} 到期",
  "Renew it, for example with `qiang init DIRECTORY --renew`": "续期证书，例如运行 `qiang init DIRECTORY --renew`",
  "no node uses TLS": "没有节点使用 TLS",
  "the first expires in {} days": "最早的证书 {0} 天后到期",
  "degraded lowers all limits": "降级开关调低了所有限额",
  "node {} is drained": "节点 {0} 已摘流",
  "no unpaid order expires before {}": "{0} 之前未支付订单不会超时",
  "This hold follows an outage, and ends by itself": "这是故障后的自动暂停，会自行结束",
  "upgrade.hold keeps the features of the new version off": "upgrade.hold 使新版本的功能保持关闭",
  "Run `qiang raft finalize-upgrade` once you no longer need a rollback":
    "不再需要回滚时运行 `qiang raft finalize-upgrade`",
  "none is left on": "没有遗留的开关",
  "Correct it with `qiang promo update`": "用 `qiang promo update` 更正",
  "Find the cause with `qiang status`, and check again": "用 `qiang status` 查找原因，然后再检查",
  "they cannot be read": "无法读取活动",
  "the promotions cannot be read": "无法读取活动",
  "no likely mistake in the promotions of the next 48 hours ({}), or in a running sale's price":
    "未来 48 小时的 {0} 个活动，以及进行中活动的价格，均未发现疑似错误",
  "Run `qiang promo resume`, or delete the promotion": "运行 `qiang promo resume`，或删除该活动",
  "{} is stopped, so it will not start": "{0} 已暂停，不会开始",
  "Add stock to it or to its pools": "给它或它的库存池追加库存",
  "{} has no units to sell": "{0} 没有可售库存",
  "{} cannot sell while its pool {} is {}": "库存池 {1} {2}时，{0} 无法售卖",
  "Resume or extend the pool": "恢复或延长库存池",
  "Extend the pool, or end its members": "延长库存池，或结束它的成员活动",
  "End the pool's members": "结束库存池的成员活动",
  "{} shares no channel with its pool {}": "{0} 与它的库存池 {1} 没有共同的渠道",
  "{} has a rate limit of 0": "{0} 的限流为 0",
  "{} cannot sell until its pool {} starts": "库存池 {1} 开始前，{0} 无法售卖",
  "{} ends before its pool {} starts": "{0} 结束时，它的库存池 {1} 还未开始",
  "{} ends before its pool starts": "{0} 结束时，各自的库存池还未开始",
  "Start the pool earlier": "提前库存池的开始时间",
  "other promotions have a SKU, but these priced ones have none: {}": "其他活动有 SKU，这些有价格的活动却没有：{0}",
  "Add the SKU, or no product page finds the sale": "补上 SKU，否则商品页找不到这场活动",
  "the usual currency is {}, but these differ: {}": "常用币种是 {0}，这些活动却不同：{1}",
  "the currencies {} are equally common, so compare these: {}": "币种 {0} 同样常用，请核对这些活动：{1}",
  "Check that your shop sells in these currencies": "确认商城确实以这些币种销售",
  "the running promotions cannot be read": "无法读取进行中的活动",
  "{} costs more than its original price": "{0} 的活动价高于原价",
  "{} has no limit per person": "{0} 没有每人限购",
  "{} is free, or costs less than 5% of its original price": "{0} 免费，或价格不到原价的 5%",
  "{} has a purchase limit above its quantity": "{0} 的限购数大于库存",
  "{} has a strict waiting list without a limit per order, so one large order can block it":
    "{0} 的严格候补没有每单限购，一个大单就能堵住队列",
  "{} overlaps another sale of its SKU and shares no pool with it":
    "{0} 与同一 SKU 的另一场活动时间重叠，且未共用库存池",
  "{} has not reported": "{0} 尚未上报",
  "Start it, or compare its name with `qiang status -o json`": "启动它，或用 `qiang status -o json` 核对名称",
  "Start `qiang archive`, or the unit qiang-archive": "启动 `qiang archive` 或 qiang-archive 服务",
  "a demo runs no archiver": "演示集群不运行归档程序",
  "a demo runs no sink": "演示集群不运行同步程序",
  "no archiver has reported a backup": "没有归档程序上报过备份",
  "the archive {} was complete {} s ago": "归档 {0} 在 {1} 秒前是完整的",
  "Start its archiver, or read its log": "启动归档程序，或查看它的日志",
  "the archive {} has lost files, or cannot be written": "归档 {0} 丢失了文件，或无法写入",
  "If this persists, read its archiver's log, and check its volume": "如果问题持续，请查看归档程序的日志，并检查数据卷",
  "Name each sink that you run with `qiang check --sink NAME`": "用 `qiang check --sink NAME` 指定每个同步程序",
  "no sink has reported": "没有同步程序上报",
  "a sink may be missing: only {} reported": "可能缺少同步程序：只有 {0} 上报",
  "{} has made no progress for {} s": "{0} 已有 {1} 秒没有进展",
  "Start it, or read its log": "启动它，或查看它的日志",
  "Let it catch up": "等它追上进度",
  "If the lag grows, read its log: its destination may reject changes, or be too slow":
    "如果延迟继续增大，请查看它的日志：目标端可能拒绝了变更，或者速度太慢",
  "{} is {} s behind": "{0} 落后 {1} 秒",
  "{} made progress {} s ago": "{0} 在 {1} 秒前有进展",
  "{} made progress {} s ago, with a lag of {} s": "{0} 在 {1} 秒前有进展，延迟 {2} 秒",
  "{} is not checked": "{0} 未检查",
  "{} has no end, so it keeps the orders of {} paid units for ever":
    "{0} 没有结束时间，{1} 件已支付商品的订单会永久保留",
  "If its sale is over, run `qiang promo update ID --ends-at +1m`":
    "如果售卖已经结束，请运行 `qiang promo update ID --ends-at +1m`",
  "no old sold-out promotion keeps many orders": "没有售罄已久的活动占用大量订单",
  "unknown for node {}": "节点 {0} 的情况未知",
  "Check again after the upgrade": "升级完成后再检查",
  "the nodes differ in {}: {}": "各节点的 {0} 不一致：{1}",
  "Install the same settings on every node, and restart the changed ones":
    "在每个节点安装相同的设置，并重启有改动的节点",
  "the nodes agree where they must": "必须一致的设置均一致",
  "the nodes [{}] accept different tokens": "节点 [{0}] 接受的令牌不同",
  "Install the same token file on every node, and reload each": "在每个节点安装相同的令牌文件并重新加载",
  "no node requires one": "没有节点要求令牌",
  "every node accepts the same ones": "所有节点接受相同的令牌",
  "node {} could not reload {}": "节点 {0} 未能重新加载 {1}",
  "Correct the file that its log names, and reload the node before you restart it":
    "更正日志指出的文件，并在重启之前重新加载该节点",
  "none has failed": "没有失败",
  "node {} may not start again: {}": "节点 {0} 可能无法再次启动：{1}",
  "Take a backup, and replace that node's disk": "先备份，再更换该节点的磁盘",
  "no node has found damage": "没有节点发现数据损坏",
};

const PATTERNS = Object.entries(CHINESE).map(([english, chinese]) => {
  const parts = english.split("{}").map((part) => part.replace(/[()[\].+*?]/g, "\\$&"));
  return { pattern: new RegExp(`^${parts.join("(.+?)")}$`), chinese };
});

/**
 * A value may be a state, or a list such as `2 in a, 2 in b` or `each of tea, rice`.
 * @param {string} value
 */
const valueInChinese = (value) =>
  textIfKnown(`state.${value}`) ??
  value
    .replace(/^each of /, "")
    .replace(/(\d) in /g, "$1 个在 ")
    .replace(/([\d\])]) and /g, "$1 和 ");

/** @param {string} sentence */
function inChinese(sentence) {
  for (const { pattern, chinese } of PATTERNS) {
    const values = pattern.exec(sentence)?.slice(1);
    if (values) return chinese.replace(/\{(\d)\}/g, (_, at) => valueInChinese(values[at]));
  }
  return sentence;
}

/**
 * The sentences of `text` in the reader's language.
 * @type {(text: string, separator: string) => string}
 */
export const findings = (text, separator) =>
  t("language.tag").startsWith("zh") ? text.split(separator).map(inChinese).join("；") : text;
