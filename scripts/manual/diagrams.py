"""The manual's diagrams. Both languages share one layout, so look at both after a change."""

from __future__ import annotations

from pathlib import Path

from manual.drawing import Drawing, Tone
from manual.pages import ROOT
from ssgovern.bilingual import Text


def outdated() -> dict[Path, str]:
    """Return the new text of each picture that differs from its file."""
    diagrams = {"cluster": _cluster, "leaving-nacos": _move, "lane": _lane, "rollout": _rollout}
    pictures = {
        ROOT / f"docs/{language}/diagrams/{name}.svg": draw(language).svg()
        for name, draw in diagrams.items()
        for language in ("en", "zh")
    }
    return {
        path: text
        for path, text in pictures.items()
        if not path.exists() or path.read_text("utf-8") != text
    }


def _cluster(language: str) -> Drawing:
    drawing = Drawing(language, 410)
    clients = Text("Clients connect to any node", "客户端可以连接任意节点")
    drawing.box(400, 35, 720, clients)
    for node, x in enumerate((140, 400, 660), 1):
        drawing.arrow(f"M{x} 50V90")
        drawing.frame(x, 215, 200, 250, Text(f"Node {node}", f"节点 {node}"))
        if node == 2:
            drawing.box(x, 145, 170, Text("Controller (elected)", "控制器（当选）"), tone="orange")
        else:
            drawing.box(x, 145, 170, Text("Candidate", "候选者"))
        for shard, y in enumerate((205, 255, 305), 1):
            if shard == node:
                primary = Text(f"Shard {shard}: primary", f"分片 {shard}：主副本")
                drawing.box(x, y, 170, primary, tone="blue")
            else:
                drawing.box(x, y, 170, Text(f"Shard {shard}: replica", f"分片 {shard}：副本"))
    for path in ("M315 145H225", "M485 145H575"):
        drawing.arrow(path, "orange")
    for path in (
        *("M225 205H315", "M260 205V180H530V205H575"),
        *("M315 255H225", "M485 255H575"),
        *("M575 305H485", "M540 305V330H270V305H225"),
    ):
        drawing.arrow(path, "blue")
    assigns = Text(
        "The controller assigns the 256 shards to the nodes, and replaces a primary that fails.",
        "控制器把 256 个分片分配给各节点，并替换故障的主副本。",
    )
    copies = Text(
        "A primary acknowledges a write when all in-sync copies have stored it.",
        "同步集合中的所有副本都保存了写入之后，主副本才确认它。",
    )
    drawing.text(400, 375, assigns, copies)
    return drawing


def _move(language: str) -> Drawing:
    drawing = Drawing(language, 390)
    stages = {
        138: Text("Steps 1 to 4: prepare", "第 1 到 4 步：准备"),
        400: Text("Step 5: switch", "第 5 步：切换"),
        662: Text("Step 7: finish", "第 7 步：完成"),
    }
    first, _, last = stages
    for x, title in stages.items():
        drawing.frame(x, 170, 246, 310, title)
        drawing.box(x, 75, 150, Text("Applications", "应用"))
        drawing.arrow(f"M{x} 90V120", "blue")
        drawing.box(x, 135, 150, Text("Load balancer", "负载均衡"))
        if x == last:
            drawing.arrow(f"M{x} 150V190", "blue")
            drawing.box(x, 205, 100, "ss-govern", tone="blue")
            continue
        serving = x - 60 if x == first else x + 60
        drawing.arrow(f"M{serving} 150V190", "blue")
        for side, name in ((x - 60, "Nacos"), (x + 60, "ss-govern")):
            drawing.box(side, 205, 100, name, tone="blue" if side == serving else "plain")
            drawing.arrow(f"M{side} 220V260", "orange", is_two_way=True)
        copied = Text("instances and configuration", "同步实例和配置")
        drawing.box(x, 285, 220, Text("Bridge", "桥"), copied, tone="orange")
    drawing.text(last, 285, Text("You cannot go back.", "此后不能回退。"))
    drawing.arrow("M400 325V350H138V325")
    drawing.text(269, 367, Text("Step 6: go back, if you want to", "第 6 步：需要时可以回退"))
    return drawing


def _lane(language: str) -> Drawing:
    drawing = Drawing(language, 320)
    drawing.frame(480, 65, 610, 100, Text("Instances in the lane gray", "泳道 gray 中的实例"))
    drawing.frame(480, 215, 610, 100, "")
    drawing.text(480, 247, Text("Ordinary instances", "普通实例"), has_title=True)
    for x, service in ((240, "web"), (400, "orders"), (560, "stock"), (720, "payments")):
        drawing.box(x, 205, 100, service, "v1")
        drawing.arrow(f"M{20 if service == 'web' else x - 110} 218H{x - 50}")
        if service in ("orders", "payments"):
            drawing.box(x, 77, 100, service, "v2", tone="blue")
    for path in ("M20 194H190", "M240 180V77H350", "M450 77H535V180", "M585 180V77H670"):
        drawing.arrow(path, "blue")
    drawing.text(90, 178, "x-tenant: acme")
    drawing.text(90, 235, Text("Other requests", "其他请求"))
    drawing.text(340, 140, "baggage: ssg.lane=gray")
    passes_on = Text(
        "The service stock has no instance in the lane, so an ordinary one passes the header on.",
        "服务 stock 在泳道中没有实例，因此由普通实例处理请求，并继续传递该请求头。",
    )
    drawing.text(400, 293, passes_on)
    return drawing


_STATES: dict[str, tuple[int, int, Tone, Text]] = {
    "proposed": (85, 85, "plain", Text("if approval is due", "需要时等待审批")),
    "starting": (85, 205, "plain", Text("awaits callers", "正在启动")),
    "held": (270, 85, "plain", Text("awaits promote", "等待确认")),
    "preparing": (270, 205, "plain", Text("awaits instances", "准备中")),
    "judging": (490, 85, "plain", Text("compares both", "评判中")),
    "shifting": (490, 205, "plain", Text("moves traffic", "正在切流")),
    "watching": (700, 205, "plain", Text("with all traffic", "观察中")),
    "withdrawn": (270, 355, "orange", Text("gets no traffic", "已撤回")),
    "reverting": (490, 355, "orange", Text("drains v2", "正在为 v2 摘流")),
    "rolled-back": (490, 445, "orange", Text("v1 stays", "已回滚")),
    "retiring": (700, 355, "blue", Text("drains v1", "正在为 v1 摘流")),
    "done": (700, 445, "blue", Text("v2 is promoted", "已完成")),
}


def _rollout(language: str) -> Drawing:
    drawing = Drawing(language, 525)
    steps = Text("The steps from v1 to v2", "从 v1 到 v2 的各个步骤")
    drawing.frame(485, 135, 600, 240, steps)
    for state, (x, y, tone, meaning) in _STATES.items():
        drawing.box(x, y, 140, state, meaning, tone=tone)
    for path in ("M85 110V180", "M155 205H200", "M340 205H420", "M490 180V110", "M560 205H630"):
        drawing.arrow(path)
    drawing.text(545, 145, Text("below 100%", "不到 100%"))
    drawing.text(592, 190, "100%")
    drawing.arrow("M270 180V110", is_two_way=True)
    drawing.text(230, 145, "confirm", Text("step", "步骤"))
    drawing.arrow("M420 100L325 180")
    drawing.text(412, 148, Text("next step", "下一步"))
    drawing.arrow("M235 330V230")
    drawing.text(185, 292, Text("retry after", "暂停后"), Text("a pause", "重试"))
    for path in ("M300 255V330", "M490 255V330", "M340 355H420", "M490 380V420"):
        drawing.arrow(path, "orange")
    drawing.text(
        368, 292, Text("v2 looks worse,", "v2 看起来更差，"), Text("or counts stop", "或没有计数")
    )
    drawing.text(
        570,
        292,
        Text("v2 is worse again,", "v2 再次更差，"),
        Text("or is never ready", "或始终未就绪"),
    )
    drawing.text(378, 382, Text("harm is", "损害"), Text("proven", "已证实"))
    for path in ("M700 230V330", "M700 380V420"):
        drawing.arrow(path, "blue")
    drawing.text(742, 292, Text("v2 passes", "v2 通过"))
    abort = Text(
        "The arrows show the usual causes. You can also abort in any state before retiring.",
        "箭头标出的是常见原因。在 retiring 之前的任何状态，都可以用 abort 命令回滚。",
    )
    drawing.text(400, 500, abort)
    return drawing
