"""Chinese translations of error messages.

A translation is selected by the error's code and fields. The many errors of input share one code,
so theirs are selected by message. Errors without a translation stay in English.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from ssgovern.bilingual import Language
from ssgovern.errors import ErrorCode, SsGovernError

IN_CHINESE: Mapping[ErrorCode, tuple[str, ...]] = {
    ErrorCode.INVALID_ARGUMENT: (
        "{exists} 已存在",
        "只能使用字母、数字和 {allowed}",
        "密码至少 {chars_min} 个字符，最多 {bytes_max} 字节",
        "角色 {built_in} 是内置的，不能更改",
        "该角色仍属于 {holders}：请先从用户收回，并吊销令牌",
        "至少要有一个拥有角色 {needed} 的用户（有密码），或这样的不过期令牌",
    ),
    ErrorCode.LIMIT_EXCEEDED: ("超过上限 {limit}",),
    ErrorCode.NOT_FOUND: (
        "没有用户 {user}",
        "没有令牌 {token}",
        "没有角色 {role}",
        "没有实例 {instance_id}",
        "集群中没有节点 {node}",
        "没有配置项 {name}，或没有这个版本",
    ),
    ErrorCode.REVISION_CONFLICT: ("期间已有更改，现为版本 {version}：请查看后重试",),
    ErrorCode.UNAUTHENTICATED: ("登录无效：请检查用户名和密码",),
    ErrorCode.PERMISSION_DENIED: (
        "您缺少 {action} 权限（范围：{namespace}/{service}）：管理员可授予包含该权限的角色",
        "请求不是来自本控制台的当前页面（{field}）：请重新加载页面",
    ),
    ErrorCode.TOO_MANY_ATTEMPTS: ("失败次数过多：请在 {retry_after_s} 秒后重试",),
    ErrorCode.OVERLOADED: ("节点繁忙，未做任何更改：请稍后重试",),
    ErrorCode.DISK_FULL: ("磁盘空间不足，未做任何更改",),
    ErrorCode.SHUTTING_DOWN: ("节点正在停止：请使用其他节点",),
    ErrorCode.SHARD_UNAVAILABLE: ("分片目前没有主副本，未做任何更改：请稍后重试",),
    ErrorCode.OUTCOME_UNKNOWN: ("更改可能已生效，也可能没有：请查看后再重试",),
    ErrorCode.UNAVAILABLE: ("节点暂时无法应答：请稍后查看结果或重试",),
    ErrorCode.DEADLINE_EXCEEDED: ("等待超时，更改可能已生效：请查看后再重试",),
}
"""Message templates by error code.

An error uses the first template whose placeholders it can all fill from its fields.
"""


OF_INPUT: Mapping[str, str] = {
    r"line (\d+), column (\d+): (.*)": "第 {0} 行第 {1} 列：{2}",
    r"not valid (\w+): line (\d+), column (\d+): (.*)": "第 {1} 行第 {2} 列的 {0} 语法有误（{3}）",
    r"not valid (\w+): (.*)": "{0} 语法有误（{1}）",
    r"expected (.*?), found (.*)": "应为{0}，实际为 {1}",
    r"a rate, such as (.*) or (.*)": "速率，例如 {0} 或 {1}",
    r"a duration with its unit, such as (.*) or (.*)": "带单位的时长，例如 {0} 或 {1}",
    r"a size, such as (.*) or (.*)": "大小，例如 {0} 或 {1}",
    r"a share from 0% to 100%": " 0% 到 100% 的比例",
    r"a whole number from (\d+) to (\d+)": " {0} 到 {1} 的整数",
    r"an address or a network, such as (.*)": "地址或网段，例如 {0}",
    r"a date such as (.*) or (.*)": "日期，例如 {0} 或 {1}",
    r"an HTTP method": " HTTP 方法",
    r"up to 64 letters, digits and (.*)": "最多 64 个英文字母、数字和 {0}",
    r"unknown field: (.*)": "未知字段：{0}",
    r"unknown value (.*?): (.*)": "未知的值 {0}：{1}",
    r"did you mean (.*)\?": "是否想写 {0}？",
    r"allowed are (.*)": "可用的有 {0}",
    r"('[\w-]+') is missing": "缺少 {0}",
    r"('[\w-]+') and ('[\w-]+') exclude each other: .*": "{0} 和 {1} 只能填写一个",
    r"a limit needs 'rate', .*": "请填写 QPS 阈值（rate）或并发数（concurrency）",
    r"this field is required": "此项必填",
    r"choose another version for the remaining calls": "其余流量须使用另一个版本",
    r"rule .* can never match: rule (.*) of (\S+) comes before it .*": (
        "有规则永远无法匹配：{1} 的规则 {0} 排在它前面，且匹配它的全部请求。"
        "请编辑那条规则，或缩小请求范围"
    ),
    r"a duration above zero": "大于零的时长",
    r"caller, ip, path, lane, header:NAME, .*": " header:名称、cookie:名称、ip 等",
    r"a host without a port, such as (.*) or (.*)": "不含端口的域名，例如 {0} 或 {1}",
    r"the start of a path, such as (.*)": "路径的开头，例如 {0}",
    r"no path that 'match.path' fits begins with (.*)": "所填路径都不以 {0} 开头",
    r"url must start with (.*), and be ASCII .*": "地址须以 {0} 开头，且只含 ASCII 字符、没有空格",
    r"to reject every call, .*": "要拒绝所有调用，请将并发数设为 0，或使用开关",
    r"there is another rule (.*): rename one": "已有同名规则 {0}：请换一个名称",
    r"(.*) can never match: a path starts with '/'": "{0} 无法匹配：路径须以 / 开头",
    r"routes with different methods .*": "方法不同的接口需要各建一条规则",
    r"(.*): write name=value.*": "{0}：请写成 名称=值",
    r"(.*) is not a step: .*": "{0} 不是有效的步骤：请写成 5%,confirm,50%",
    r"name either a new version or a configuration item": "新版本和配置项须填写且只能填写一个",
    r"each step must have a higher percentage .*": "每一步的比例须大于前一步",
    r"\w+ (.*): spaces, '\*' and '\?' are not allowed": "{0}：名称中不能有空格、* 和 ?",
    r"this node has no key for secrets: .*": (
        "此节点没有用于密文的密钥：请用 ss-govern config new-key FILE 生成，"
        "并在每个节点上将 config.keys_file 设为该文件"
    ),
    r"([\w.\[\]-]+): (.*)": "{0}：{1}",
}
"""Translations of whole messages, or of their parts. Each group is translated in turn."""
_INPUT_CHARS_MAX = 1_000
_DEPTH_MAX = 5


def _of_input(text: str, depth: int = _DEPTH_MAX) -> str:
    for pattern, chinese in OF_INPUT.items() if depth else ():
        if found := re.fullmatch(pattern, text):
            return chinese.format(*(_of_input(each, depth - 1) for each in found.groups()))
    return text


def fault(language: Language, error: SsGovernError) -> str:
    """Return an error's message, translated if possible."""
    for text in IN_CHINESE.get(error.code, ()) if language == "zh" else ():
        try:
            return text.format_map(error.fields)
        except KeyError:
            continue
    is_input = error.code == ErrorCode.INVALID_ARGUMENT and len(error.message) <= _INPUT_CHARS_MAX
    if language == "zh" and is_input:
        return _of_input(error.message)
    return error.message
