"""The problem and the remedy of each finding of the health rating.

`{nodes}` is `node 1` or `nodes 1, 2`, and `{ids}` the bare ids.
"""

from __future__ import annotations

from ssgovern.bilingual import Text

_BELOW = Text("{shards} below {copies} copies", "{n} 个分片的同步副本少于 {copies} 份")
_TOO_FEW = Text(
    "{wanted} need as many {unit}s, but the cluster has {staying}. Start another one"
    " (`ss-govern cluster join`), or run `ss-govern cluster settings {fewer}`.",
    "{copies} 份副本需要同样多的机器，目前只有 {staying} 台：再启动一个节点"
    "（`ss-govern cluster join`），或运行 `ss-govern cluster settings {fewer}`。",
)
_NO_ROOM = Text(
    "{wanted} are required, but {able} can store them",
    "要求 {copies} 份副本，只能存放 {staying} 份",
)
_BRING_BACK = Text(
    "start the nodes that are away, or add others in their place (`ss-govern cluster join`).",
    "请启动失联的节点，或添加新节点来替代（`ss-govern cluster join`）。",
)
_UNSERVED = Text("{shards} unavailable", "{n} 个分片没有主副本")
_AWAY = Text("{nodes} away", "节点 {ids} 已失联")
_REJECTIONS = {
    "too-old": (
        Text("it is too old", "版本过旧"),
        Text(
            "install the release that the other nodes run on {nodes}, and restart it.",
            "请在节点 {ids} 上安装与其他节点相同的版本，然后重启。",
        ),
    ),
    "too-new": (
        Text("it is too new", "版本过新"),
        Text(
            "install the release that the other nodes run on {nodes}, and upgrade the cluster one"
            " release at a time.",
            "请在节点 {ids} 上安装与其他节点相同的版本，然后逐个版本升级集群。",
        ),
    ),
    "lacks-package": (
        Text("it lacks a package that the cluster uses", "缺少集群正在使用的软件包"),
        Text(
            "install the same packages on {nodes} as on the other nodes, and restart it.",
            "请在节点 {ids} 上安装与其他节点相同的软件包，然后重启。",
        ),
    ),
    "other-cluster": (
        Text("it is configured for another cluster", "其配置指向另一个集群"),
        Text(
            "correct the cluster id and the seed addresses of {nodes}, and restart it.",
            "请更正节点 {ids} 的集群 ID 和种子地址，然后重启。",
        ),
    ),
    "stranger": (
        Text("it has the data of another cluster", "其数据属于另一个集群"),
        Text(
            "start {nodes} with its own data directory, or with an empty one and a new id.",
            "请用节点 {ids} 自己的数据目录启动它，或改用空目录和新的 ID。",
        ),
    ),
    "id-taken": (
        Text("its id belongs to another data directory", "其 ID 属于另一个数据目录"),
        Text(
            "check that the disk of {nodes} is mounted, and that no other node has this id. If its"
            " data is lost, give it a new id and run `ss-govern cluster leave {ids}`.",
            "请检查节点 {ids} 的磁盘是否已挂载，以及是否有其他节点使用此 ID。"
            "如果数据已丢失，请换用新的 ID，并运行 `ss-govern cluster leave {ids}`。",
        ),
    ),
    "id-retired": (
        Text("its id has left the cluster", "其 ID 已退出集群"),
        Text(
            "stop that process, or give it an empty data directory and an id that was never used.",
            "请停止该进程，或改用空的数据目录和从未用过的 ID。",
        ),
    ),
    "copied": (
        Text("another process has a copy of its data directory", "另一进程使用了其数据目录的副本"),
        Text(
            "stop one of the two processes. A node that has moved is accepted by itself.",
            "请停止两个进程中的一个。如果节点只是迁移了地址，稍后会被自动接受。",
        ),
    ),
    "name-taken": (
        Text("another node has its name", "其名称已被其他节点使用"),
        Text(
            "change node.name of {nodes} and restart it, or let the other node leave the cluster.",
            "请修改节点 {ids} 的 node.name 后重启，或让另一节点退出集群。",
        ),
    ),
    "address-taken": (
        Text("another node has its address", "其地址已被其他节点使用"),
        Text(
            "correct listen.advertise of {nodes}, and restart it.",
            "请更正节点 {ids} 的 listen.advertise，然后重启。",
        ),
    ),
}
"""The reason and the remedy for each cause of a node's rejection."""
_RENEW = Text(
    "replace the files of tls.cert and tls.key; nodes reload them without a restart.",
    "替换 tls.cert 和 tls.key 的文件；节点会自动重新加载，无需重启。",
)
_RENEW_ISSUER = Text(
    "add a new CA to tls.ca on every node and client, then issue the certificates again.",
    "先把新的 CA 加入每个节点和客户端的 tls.ca，再重新签发证书。",
)
_MORE_POLLING_ROOM = Text(
    "add nodes, or raise {bound} and restart.",
    "请增加节点，或调高 {bound} 后重启。",
)
_SYNCHRONIZE = Text(
    "synchronize the clocks (chrony, systemd-timesyncd): tokens, certificates and telemetry"
    " depend on them.",
    "请同步时钟（chrony、systemd-timesyncd）：令牌、证书和遥测都依赖时钟。",
)
_FREE = Text(
    "free space on the disk of data_dir, or enlarge it. Delete nothing inside data_dir.",
    "清理或扩容 data_dir 所在的磁盘。不要删除 data_dir 中的任何文件。",
)
_SAME_KEYS = Text(
    "put every key into config.keys_file on every node, in the same order. Discard no key"
    " before `ss-govern config rotate-key` has succeeded.",
    "把所有密钥按相同顺序写入每个节点的 config.keys_file。"
    "在 `ss-govern config rotate-key` 成功之前，不要丢弃任何密钥。",
)
_NEW_TOKEN = Text(
    "give a new token to the programs that use it, then run `ss-govern access tokens"
    " revoke {token}`.",
    "请为使用它的程序换上新令牌，然后运行 `ss-govern access tokens revoke {token}`。",
)
_UNREACHABLE = Text(
    "{nodes} cannot be reached at its advertised address", "无法通过通告地址连接节点 {ids}"
)
_CUT_OFF = Text("other nodes cannot connect to {nodes}", "其他节点无法连接节点 {ids}")
_NO_LARGE_PACKETS = Text("large packets to or from {nodes} are lost", "进出节点 {ids} 的大包会丢失")
_BROKEN_LINK = Text("the link between {nodes} is broken", "节点 {ids} 之间的链路不通")
_FIND_LOSS = Text(
    "writes wait for every lost packet. Check the cables, the switch ports and the error"
    " counters of `ip -s link`. If one node is at fault, you can stop it until the repair.",
    "每次丢包都会拖慢写入。请检查网线、交换机端口和 `ip -s link` 的错误计数。"
    "如果问题只在一个节点，可以先停止它，修复后再启动。",
)
_CAUSES = {
    "inbound": Text(
        "it can connect to other nodes, but they cannot connect to it. Open its"
        " listen.port in the firewall, and check its listen.host and"
        " listen.advertise.",
        "它能连接其他节点，但其他节点连不上它。请在防火墙中放行它的 listen.port，"
        "并检查它的 listen.host 和 listen.advertise。",
    ),
    "outbound": Text(
        "it accepts connections, but cannot connect to other nodes. Check its firewall's"
        " outgoing rules and DNS.",
        "它能应答，但连不上其他节点。请检查它的防火墙出站规则和 DNS。",
    ),
    "large": Text(
        "the network drops large packets. Give the machines and the switches, tunnels or"
        " overlay between them the same MTU; `ping -M do -s 1472 HOST` tests an MTU of 1500.",
        "网络丢弃了大包。请让各台机器以及它们之间的交换机、隧道或覆盖网络使用相同的 MTU；"
        "`ping -M do -s 1472 HOST` 可检验 1500 的 MTU。",
    ),
    "expired": Text(
        "renew its certificate; the node reloads the files. With the CA of `cluster init`:"
        " `ss-govern tls init --out cluster/operator --hosts HOST,...`.",
        "请更新它的证书，节点会自动重新加载。使用 `cluster init` 的 CA 时："
        "`ss-govern tls init --out cluster/operator --hosts HOST,...`。",
    ),
    "secret": Text(
        "copy the cluster's secret to the node that has a different one. It reloads"
        " cluster.secret_file without a restart.",
        "把集群密钥复制到不一致的节点；cluster.secret_file 会自动重新加载。",
    ),
    "stranger": Text(
        "one node was started with another cluster's data. Start it with its own data"
        " directory. If that directory is lost, the node needs an empty one and a new"
        " id: see docs/en/operate/cluster.md, Replace a dead node.",
        "让持有其他集群数据的节点改用它自己的数据目录启动。如果该目录已丢失，"
        "则需要空目录和新的 id：见 docs/zh/operate/cluster.md 的“替换故障节点”。",
    ),
}

WORDING = {
    # --- placement
    "not-founded": (
        Text("not founded yet, {noun} {names} missing", "集群尚未建立，缺少候选节点 {names}"),
        Text(
            "start {noun} {listed}, with the same cluster.candidates and"
            " cluster.secret: a new cluster forms only when all its candidates run."
            " If they are up, check their logs: can all of them reach each other?",
            "用相同的 cluster.candidates 和 cluster.secret 启动候选节点 {ids}："
            "集群由全部候选节点共同建立。如果它们已在运行，请查看日志，确认彼此可达。",
        ),
    ),
    "no-metadata": (
        Text(
            "{nodes} has no contact with a controller, and has not joined a cluster yet",
            "节点 {ids} 尚未获得集群元数据",
        ),
        Text(
            "wait for the election. If this lasts, the node's log names what it waits for: a"
            " majority of the candidates must run at the addresses that the cluster knows.",
            "请等待选举完成。如果持续如此，节点日志会说明它在等待什么："
            "多数候选节点必须运行在集群已知的地址上。",
        ),
    ),
    "no-controller": (
        Text("{nodes} has no contact with a controller", "节点 {ids} 联系不上控制器"),
        Text(
            "{needed} of the {candidates} must run and reach each other: {names}."
            " Until then writes fail, but subscribers keep their lists. If enough"
            " candidates do run, only {nodes} is cut off, so ask another node with"
            " --server.",
            "{n} 个候选节点中须有 {needed} 个运行且彼此可达：{names}。在此之前写入会失败，"
            "订阅者保留已有的列表。如果它们正常，则只是节点 {ids} 被隔离：请改问其他节点。",
        ),
    ),
    "not-placed": (
        Text("no shard has been placed yet", "尚未分配任何分片"),
        Text(
            "wait a moment: the controller assigns the shards once all candidates have started.",
            "全部候选节点启动、集群建立后，很快就会分配分片。",
        ),
    ),
    "shards-unavailable": (
        _UNSERVED,
        Text(
            "wait a few seconds for other nodes to take over. `ss-govern cluster shards`"
            " lists the shards that have no primary.",
            "分片会在几秒内获得新的主副本；`ss-govern cluster shards` 可列出这些分片。",
        ),
    ),
    "shards-unavailable.away": (
        _UNSERVED,
        Text(
            "start {names} again: no other node has the latest acknowledged writes. If it is"
            " permanently lost, `ss-govern cluster unclean` shows the risk and promotes a"
            " remaining node.",
            "重新启动节点 {ids}：其他节点都没有最新的已确认写入。如果它已永久丢失，"
            "`ss-govern cluster unclean` 会说明风险并提升一个剩余节点。",
        ),
    ),
    "writes-refused": (
        Text(
            "{shards} below the {least} copies writes need",
            "{n} 个分片拒绝写入：同步副本少于 {least} 份",
        ),
        Text("writes resume when enough copies are in sync.", "同步副本足够后，写入即恢复。"),
    ),
    "node-away": (
        _AWAY,
        Text(
            "start {nodes} ({name}) again, and it resumes serving its shards.{lost}"
            " If it is lost permanently, run `ss-govern cluster leave {ids}`.",
            "节点 {ids}（{name}）回来后会继续承担其分片。"
            "如果它不再回来：`ss-govern cluster leave {ids}`。",
        ),
    ),
    **{
        f"node-away.rejected.{cause}": (
            Text(f"{{nodes}} is rejected because {why.en}", f"节点 {{ids}} 被拒绝加入：{why.zh}"),
            remedy,
        )
        for cause, (why, remedy) in _REJECTIONS.items()
    },
    "node-away.leaving": (
        _AWAY,
        Text(
            "{nodes} ({name}) is leaving: it is removed once other nodes hold its shards.",
            "节点 {ids}（{name}）正在退出：其分片迁到其他节点后即被移除。",
        ),
    ),
    "node-away.candidate": (
        _AWAY,
        Text(
            "{nodes} ({name}) is a candidate, so the cluster tolerates one failure"
            " fewer while it is down. Start it, or read its log.{lost} If it never"
            " comes back, replace it: run `ss-govern cluster candidates add NODE`,"
            " `ss-govern cluster candidates remove {ids}` and `ss-govern cluster"
            " leave {ids}`.",
            "节点 {ids}（{name}）是候选节点，它停机期间集群少容忍一次故障。"
            "请启动它，或查看其日志。如果它不再回来，"
            "请替换：`ss-govern cluster candidates add NODE` 和 `remove {ids}`，然后"
            " `ss-govern cluster leave {ids}`。",
        ),
    ),
    "mass-expiry-ended": (
        Text(
            "mass expiry protection ended {ago} ago on {nodes}, after {lasted}",
            "节点 {ids} 的批量过期保护已于 {ago} 前结束，持续了 {lasted}",
        ),
        Text(
            "many clients were silent or disconnected at once. If you did not stop them, check the"
            " network between clients and nodes.",
            "曾有大量客户端同时静默或断开。如果不是你停止了它们，请检查客户端与节点之间的网络。",
        ),
    ),
    "copies-missing": (
        _BELOW,
        Text(
            "if a disk is full or a link is broken, repair that first. Otherwise copies are"
            " being made; run `ss-govern cluster status` again in a moment.",
            "如果有磁盘已满或链路不通，请先修复。否则副本正在复制，请稍后再看。",
        ),
    ),
    "copies-missing.few": (_BELOW, _TOO_FEW),
    "copies-missing.away": (_BELOW, _BRING_BACK),
    "copies-missing.soon": (_NO_ROOM, _TOO_FEW),
    "copies-missing.soon.away": (_NO_ROOM, _BRING_BACK),
    "copies-missing.no-node": (
        Text("no node can store a copy", "没有节点可以存放副本"),
        Text("start the nodes that are away.", "请启动失联的节点。"),
    ),
    "one-copy": (
        Text("each shard has only one copy", "每个分片只有一份副本"),
        Text(
            "data is lost if one disk fails. Run `ss-govern cluster settings {more}`.",
            "损坏一块磁盘就会丢失数据：`ss-govern cluster settings {more}`。",
        ),
    ),
    "candidates.even": (
        Text("{n} candidates", "候选节点有 {n} 个"),
        Text(
            "an even number of candidates adds no fault tolerance. Run {add}, or remove one.",
            "偶数个候选节点不会提高容错能力：运行 {add}，或移除一个。",
        ),
    ),
    "candidates.one": (
        Text("1 candidate", "只有 1 个候选节点"),
        Text(
            "{nodes} is the only candidate, a single point of failure. Run {add}, and"
            " then add one more: three candidates survive the loss of one.",
            "节点 {ids} 是唯一的候选节点，构成单点故障：运行 {add}，然后再加一个；"
            "三个候选节点可容忍一个故障。",
        ),
    ),
    # --- the nodes' facts
    "unreachable": (
        _UNREACHABLE,
        Text(
            "start it if it has stopped. Otherwise check its listen.host and listen.advertise,"
            " the firewall, that its certificate names that address, and that all nodes have"
            " the same tls.ca and cluster secret.",
            "如果它已停止，请启动它。"
            "否则请检查它的 listen.host、listen.advertise 和防火墙，确认其证书包含该地址，"
            "且所有节点的 tls.ca 和集群密钥相同。",
        ),
    ),
    "unreachable.away": (
        _CUT_OFF,
        Text(
            "start it. If it runs, or exits at once, its log names the cause.",
            "请启动它。如果它已在运行或启动后立即退出，其日志会说明原因。",
        ),
    ),
    "unreachable.path": (
        _UNREACHABLE,
        Text(
            "only some nodes fail to reach it: check the firewalls and routes between them and it.",
            "只有部分节点连不上它：请检查它们之间的防火墙和路由。",
        ),
    ),
    **{f"unreachable.{cause}": (_UNREACHABLE, remedy) for cause, remedy in _CAUSES.items()},
    **{f"unreachable.away.{cause}": (_CUT_OFF, remedy) for cause, remedy in _CAUSES.items()},
    "unreachable.large": (_NO_LARGE_PACKETS, _CAUSES["large"]),
    "unreachable.away.large": (_NO_LARGE_PACKETS, _CAUSES["large"]),
    "unreachable.link": (
        _BROKEN_LINK,
        Text(
            "either end can be at fault: check the firewalls and routes between them.",
            "两端都可能是原因：请检查它们之间的防火墙和路由。",
        ),
    ),
    "unreachable.link.large": (_BROKEN_LINK, _CAUSES["large"]),
    "packet-loss": (
        Text("the network of {nodes} loses packets", "节点 {ids} 的网络丢包"),
        _FIND_LOSS,
    ),
    "packet-loss.between": (
        Text("the network between {nodes} loses packets", "节点 {ids} 之间的网络丢包"),
        _FIND_LOSS,
    ),
    "no-answer": (
        Text("{nodes} does not answer", "节点 {ids} 无响应"),
        Text(
            "if it has just started, try again. Otherwise read its log: it may be"
            " restarting, overloaded, or at its limit of connections."
            " Or the network drops large packets: compare the MTUs.",
            "如果它刚启动，请稍后再试。否则请查看其日志：它可能正在重启、过载，或连接数已达上限。"
            "也可能是网络丢弃了大包：请比较 MTU。",
        ),
    ),
    "pending": (
        Text("the nodes have not been checked", "尚未完成对各节点的检查"),
        Text("try again in a moment.", "请稍后再试。"),
    ),
    "keys-missing": (
        Text(
            "stored secrets cannot be read at {nodes}: a key is missing",
            "节点 {ids} 缺少密钥，无法读取已存储的密文配置",
        ),
        _SAME_KEYS,
    ),
    "keys-differ": (
        Text("the nodes have different keys for secrets", "各节点用于密文配置的密钥不一致"),
        _SAME_KEYS,
    ),
    "keys-differ.rotating": (
        Text("a rotation of the keys for secrets is unfinished", "密文配置的密钥轮换尚未完成"),
        _SAME_KEYS,
    ),
    "certificate-expiry": (
        Text("the certificate of {nodes} expires in {left}", "节点 {ids} 的证书将在 {left} 后过期"),
        _RENEW,
    ),
    "certificate-expiry.over": (
        Text("the certificate of {nodes} has expired", "节点 {ids} 的证书已过期"),
        _RENEW,
    ),
    "certificate-expiry.issuer": (
        Text(
            "the CA certificate of {nodes} expires in {left}",
            "节点 {ids} 的 CA 证书将在 {left} 后过期",
        ),
        _RENEW_ISSUER,
    ),
    "certificate-expiry.issuer.over": (
        Text("the CA certificate of {nodes} has expired", "节点 {ids} 的 CA 证书已过期"),
        _RENEW_ISSUER,
    ),
    "clock-skew.ahead": (
        Text(
            "the clock of {nodes} is {by} ahead of node {of}",
            "节点 {ids} 的时钟比节点 {of} 快 {by}",
        ),
        _SYNCHRONIZE,
    ),
    "clock-skew.behind": (
        Text(
            "the clock of {nodes} is {by} behind node {of}", "节点 {ids} 的时钟比节点 {of} 慢 {by}"
        ),
        _SYNCHRONIZE,
    ),
    "disk-full": (Text("the disk of {nodes} is full", "节点 {ids} 的磁盘已满"), _FREE),
    "disk-full.soon": (
        Text("the disk of {nodes} has only {free} MiB free", "节点 {ids} 的磁盘只剩 {free} MiB"),
        _FREE,
    ),
    "disk-unusable": (
        Text("the data directory of {nodes} is unusable", "节点 {ids} 的数据目录不可用"),
        Text(
            "restore the directory, its mount and its owner before the node restarts.",
            "请在节点重启之前恢复该目录及其挂载和属主。",
        ),
    ),
    "node-slow": (
        Text("{nodes} is too slow to be the primary of shards", "节点 {ids} 过慢，已交出主副本"),
        Text(
            "give it a faster disk or a core of its own.", "请为它提供更快的磁盘或独占的 CPU 核。"
        ),
    ),
    "overloaded": (
        Text(
            "{nodes} is or has just been overloaded, so clients wait and expiry is postponed",
            "节点 {ids} 正在或刚刚过载，客户端需要等待，实例过期被推迟",
        ),
        Text(
            "after a restart, this ends by itself. If it lasts or recurs, raise `processes`, or"
            " add nodes.",
            "重启后出现的过载会自行结束。如果持续或反复出现，请调高 `processes`，或增加节点。",
        ),
    ),
    "connections.refused": (
        Text(
            "{nodes} turns clients away at a port's limit of connections",
            "节点 {ids} 的某个端口达到连接数上限，正在拒绝客户端",
        ),
        Text(
            "raise limits.connections_max, and LimitNOFILE= or `ulimit -Hn` to twice that, or"
            " add nodes.",
            "调高 limits.connections_max，并把文件描述符上限调到它的两倍，或增加节点。",
        ),
    ),
    "descriptors": (
        Text("{nodes} is running out of file descriptors", "节点 {ids} 的文件描述符即将耗尽"),
        Text(
            "raise LimitNOFILE= of its unit, or `ulimit -Hn`, and restart it.",
            "调高其 systemd 单元的 LimitNOFILE= 或 `ulimit -Hn`，然后重启。",
        ),
    ),
    "connections": (
        Text("{nodes} is near its limit of connections", "节点 {ids} 的连接数接近上限"),
        Text(
            "raise limits.connections_max, or add nodes.",
            "调高 limits.connections_max，或增加节点。",
        ),
    ),
    "polling-room.full": (
        Text(
            "{nodes} refuses new Spring starters for lack of room",
            "节点 {ids} 已满，正在拒绝新的 Spring starter",
        ),
        _MORE_POLLING_ROOM,
    ),
    "polling-room.alone": (
        Text(
            "{programs} Spring starters fill {percent} % of the room on {nodes}",
            "{programs} 个 Spring starter 已占用节点 {ids} 容量的 {percent}%",
        ),
        _MORE_POLLING_ROOM,
    ),
    "polling-room": (
        Text(
            "if one machine fails, {programs} Spring starters would fill {percent} % of the room"
            " on the others",
            "如果一台机器故障，{programs} 个 Spring starter 将占用其余机器容量的 {percent}%",
        ),
        _MORE_POLLING_ROOM,
    ),
    "polling-upgrade": (
        Text(
            "a proxy in front of {nodes} drops the header Upgrade, so Spring starters poll, and a"
            " dead instance stays listed for up to 15 s",
            "节点 {ids} 前面的代理丢弃了 Upgrade 请求头，因此 Spring starter 只能轮询，"
            "已停止的实例最多会在列表中保留 15 秒",
        ),
        Text(
            'let the proxy pass WebSockets, as "Behind a reverse proxy" in the manual shows.',
            "请让代理转发 WebSocket，参见手册中关于反向代理的页面。",
        ),
    ),
    "polling-spread": (
        Text("no Spring starter uses {nodes}", "没有 Spring starter 使用节点 {ids}"),
        Text(
            "add each node's HTTP address to the applications' ssgovern.server, or to the name or"
            " load balancer in that setting. Applications then spread as they restart.",
            "请把每个节点的 HTTP 地址加入应用的 ssgovern.server，或加入该设置所用的域名或负载均衡。"
            "应用重启后就会分散到各个节点。",
        ),
    ),
    "file-rejected": (
        Text(
            "{nodes} cannot use the changed file of {key}", "节点 {ids} 无法使用已更改的 {key} 文件"
        ),
        Text(
            "repair the file now: the node still uses the earlier content, but would fail"
            " to restart.",
            "请立即修复该文件：节点重启后将无法再使用之前的内容。",
        ),
    ),
    "secrets-differ": (
        Text("the nodes accept different cluster secrets", "各节点接受的集群密钥不一致"),
        Text(
            "copy one cluster.secret_file to every node; `ss-govern cluster secret"
            " --rotate` guides you through a rotation.",
            "把同一个 cluster.secret_file 复制到每个节点；"
            "`ss-govern cluster secret --rotate` 可引导完成轮换。",
        ),
    ),
    "settings-differ": (
        Text("{key} differs between nodes", "各节点的 {key} 不一致"),
        Text(
            "set the same value on every node, and restart them one at a time.",
            "请在每个节点上设置相同的值，并逐个重启。",
        ),
    ),
    "nacos-bridge.stopped": (
        Text(
            "the bridge to Nacos has stopped, and has copied nothing for {time}",
            "到 Nacos 的桥已停止，已有 {time} 未同步",
        ),
        Text(
            "start `ss-govern migrate bridge` again before its copies expire. If you have given up"
            " the move, run it with --remove-copies.",
            "请在拷贝过期前重新启动 `ss-govern migrate bridge`。"
            "如果已放弃迁移，请加上 --remove-copies 运行它。",
        ),
    ),
    "nacos-bridge.stale": (
        Text(
            "the bridge to Nacos runs, but has not been in step for {time}",
            "到 Nacos 的桥正在运行，但已有 {time} 未完成同步",
        ),
        Text(
            "fix what the bridge's output names, and do not switch the balancer until then.",
            "请解决桥输出中指出的问题，在此之前不要切换负载均衡。",
        ),
    ),
    "nacos-bridge.stranded": (
        Text(
            "the switch back to Nacos is failing: {n} instances have left ss-govern, and have not"
            " arrived there. The bridge keeps them listed for another {time}",
            "切回 Nacos 未成功：{n} 个实例已离开 ss-govern，但没有到达 Nacos。"
            "桥还会将它们保留 {time}",
        ),
        Text(
            "switch the balancer forward to ss-govern again. If you have stopped these instances"
            " on purpose, restart the bridge with --keep 0.",
            "请把负载均衡重新切换到 ss-govern。如果这些实例是有意停止的，请加上 --keep 0 重启桥。",
        ),
    ),
    "nacos-bridge.undone": (
        Text(
            "changes to instances in Nacos that the bridge has undone in the last hour: {n}",
            "最近一小时内，桥撤销了 {n} 项在 Nacos 中对实例所做的修改",
        ),
        Text(
            "repeat them in ss-govern. These instances are registered there, and Nacos has only"
            " their copies.",
            "请在 ss-govern 中重做这些修改。这些实例注册在 ss-govern，Nacos 中只有它们的拷贝。",
        ),
    ),
    "nacos-bridge.conflicts": (
        Text(
            "items that differ between Nacos and ss-govern and need a person's decision: {n}",
            "有 {n} 个配置项在 Nacos 和 ss-govern 中不一致，需要人工决定",
        ),
        Text(
            "publish the right content on the side that lacks it, or delete the item there. The"
            " bridge overwrites neither side.",
            "请在内容不正确的一侧发布正确的内容，或在该侧删除配置项。桥不会覆盖任何一侧。",
        ),
    ),
    "nacos-bridge.problems": (
        Text("the bridge to Nacos has problems: {n}", "到 Nacos 的桥有 {n} 个问题"),
        Text("the bridge's output names each of them.", "桥的输出中列出了每个问题。"),
    ),
    "nacos-bridge.unconditional": (
        Text(
            "Nacos is older than 2.3, so the bridge can overwrite an edit there if the same item"
            " is edited in ss-govern at the same moment",
            "Nacos 的版本低于 2.3，如果同一配置项在两侧同时被修改，桥可能覆盖 Nacos 中的修改",
        ),
        Text("edit items on one side only.", "请只在一侧修改配置项。"),
    ),
    "nacos-bridge.left": (
        Text(
            "things that the bridge to Nacos cannot carry: {n}",
            "有 {n} 项内容无法由 到 Nacos 的桥同步",
        ),
        Text(
            "`ss-govern migrate bridge --dry-run` names each of them, with its remedy.",
            "`ss-govern migrate bridge --dry-run` 会列出每一项及其解决办法。",
        ),
    ),
    "token-expiry": (
        Text("the token {token} expires in {time}", "令牌 {token} 将在 {time} 后过期"),
        _NEW_TOKEN,
    ),
    "token-expiry.over": (
        Text("the token {token} expired {time} ago", "令牌 {token} 已于 {time} 前过期"),
        _NEW_TOKEN,
    ),
    "token-refused": (
        Text(
            "a program is being refused, because its token {token} has expired",
            "有程序因令牌 {token} 已过期而被拒绝",
        ),
        _NEW_TOKEN,
    ),
    "token-refused.revoked": (
        Text(
            "a program is being refused, because its token {token} was revoked",
            "有程序因令牌 {token} 已被吊销而被拒绝",
        ),
        Text(
            "if the program is yours, give it a new token.", "如果这是你的程序，请给它换上新令牌。"
        ),
    ),
    "restored-access": (
        Text(
            "credentials that were revoked or changed after the backup of {day} (UTC) work again",
            "在 {day}（UTC）的备份之后吊销或修改的凭据已重新生效",
        ),
        Text(
            "repeat the later revocations of tokens and API keys, and the changes of users,"
            " passwords and roles. Then run `ss-govern access confirm-restore`.",
            "请重做此后对令牌和 API 密钥的吊销，以及对用户、密码和角色的修改，"
            "然后运行 `ss-govern access confirm-restore`。",
        ),
    ),
    "majority-lost": (
        Text(
            "the cluster had no majority and accepted no writes for {lasted}, until {until}",
            "集群曾失去多数派，有 {lasted} 无法写入，至 {until} 结束",
        ),
        Text(
            "it has recovered. Check the nodes' logs, and the applications that started then.",
            "集群已经恢复。请从节点日志中查明原因，并检查在此期间启动的应用。",
        ),
    ),
    "backup-late": (
        Text("the last backup is {age} old", "最近一次备份已是 {age} 之前"),
        Text(
            "run `ss-govern backup FILE`, and find out why the scheduled backups stopped. If"
            " you take them less often than every {interval}, raise backup.interval_s.",
            "请运行 `ss-govern backup FILE`，并查明定时备份为何停止。"
            "如果备份间隔本来就长于 {interval}，请调高 backup.interval_s。",
        ),
    ),
    "backup-failed": (
        Text("the scheduled backup of {nodes} has failed", "节点 {ids} 的定时备份失败"),
        Text(
            "check that the node can write to backup.dir; it tries again by itself.",
            "请确认节点可以写入 backup.dir；节点会自动重试。",
        ),
    ),
    "backup-failed.cluster": (
        Text(
            "{nodes} could not read the cluster's data for its scheduled backup",
            "节点 {ids} 的定时备份未能读取集群的数据",
        ),
        Text(
            "repair the cluster's other faults, if any are left. The node tries again within"
            " five minutes.",
            "如果集群仍有其他故障，请先修复。节点会在五分钟内重试。",
        ),
    ),
    "backup-failed.space": (
        Text("{nodes} skips its backup, because space is short", "节点 {ids} 因空间不足而跳过备份"),
        Text(
            "free space on the disk of backup.dir, or move backup.dir to another disk.",
            "请清理 backup.dir 所在的磁盘，或把 backup.dir 改到其他磁盘。",
        ),
    ),
    "disk-space": (
        Text(
            "the disk of {nodes} has less than {free} free", "节点 {ids} 的磁盘剩余空间不足 {free}"
        ),
        _FREE,
    ),
    "collector-down.child": (
        Text("the collector {name} is not running", "采集器 {name} 没有运行"),
        Text(
            "if its node has just joined, wait a few seconds. Otherwise read the node's log: the"
            " collector has crashed, hangs, or lacks the extra `telemetry`. Alarms are evaluated"
            " only while a collector runs.",
            "如果它的节点刚加入集群，请等待几秒。否则请查看节点日志：采集器可能已崩溃、卡住，"
            "或缺少附加项 `telemetry`。只有采集器运行时才会评估告警。",
        ),
    ),
    "collector-down": (
        Text("the collector {name} is down", "采集器 {name} 已停止"),
        Text(
            "start it, or read its log: alarms are evaluated only while a collector"
            " runs. If you have removed it permanently, run `ss-govern deregister -n"
            " ssg-system ssg-telemetry {name}`.",
            "请启动它或查看其日志：只有采集器运行时才会评估告警。如果它已永久下线："
            "`ss-govern deregister -n ssg-system ssg-telemetry {name}`。",
        ),
    ),
    "collector-down.link": (
        Text(
            "the collector {name} is down, or is cut off by a broken link of its node",
            "采集器 {name} 已停止，或因其节点的链路中断而失联",
        ),
        Text(
            "repair the link first: a running collector cannot stay registered if it cannot"
            " reach the node that stores its registration.",
            "请先修复链路：运行中的采集器如果连不上保存其注册信息的节点，就无法保持注册。",
        ),
    ),
    "collector-late": (
        Text(
            "the collector {name} evaluates the alarms over a minute late",
            "采集器 {name} 评估告警的延迟超过一分钟",
        ),
        Text("give it more processor time.", "请给它更多的处理器时间。"),
    ),
    "collector-limit": (
        Text(
            "a limit hides data from the alarms that the collector {name} evaluates",
            "采集器 {name} 评估的告警因达到上限而缺少部分数据",
        ),
        Text("see `ss-govern alarms list`.", "请查看 `ss-govern alarms list`。"),
    ),
    "collector-storage": (
        Text("the collector {name} cannot store everything", "采集器 {name} 无法存储全部数据"),
        Text("see `ss-govern telemetry status`.", "请查看 `ss-govern telemetry status`。"),
    ),
    "gateway-missing": (
        Text("no gateway serves the entries {where}", "没有网关承载网关路由 {where}"),
        Text(
            "start `ss-govern gateway`, or delete the entries.",
            "请启动 `ss-govern gateway`，或删除这些网关路由。",
        ),
    ),
    "rules-withheld": (
        Text(
            "Sentinel and Dubbo do not get the rules of {where}: that name registers in {groups}",
            "Sentinel 和 Dubbo 得不到 {where} 的规则：这个名称注册在 {groups} 中",
        ),
        Text(
            "rename one of the services, or move it to another namespace.",
            "请给其中一个服务改名，或把它移到另一个命名空间。",
        ),
    ),
    "versions-differ": (
        Text("the nodes run different versions", "各节点的版本不一致"),
        Text("finish the upgrade, one node at a time.", "请逐个节点完成升级。"),
    ),
}
