"""Chinese translations of error messages.

A translation is selected by the error's code and fields. The many errors of input share one code,
so theirs are in `InputProblem`. Errors without a translation stay in English.
"""

from __future__ import annotations

from collections.abc import Mapping

from ssgovern.bilingual import Language
from ssgovern.errors import ErrorCode, SsGovernError
from ssgovern.input_problems import InputProblem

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
        "用户 {user} 不存在",
        "令牌 {token} 不存在",
        "角色 {role} 不存在",
        "实例 {instance_id} 不存在",
        "集群中没有节点 {node}",
        "变更申请 {proposal} 已被处理或不存在",
        "配置项 {name} 或所选的版本不存在",
    ),
    ErrorCode.REVISION_CONFLICT: (
        "变更申请 {outdated} 已过时，无法批准：请拒绝它，或基于其内容重新提交",
        "其他人已在此期间更改了它，现为版本 {version}：请查看最新内容后再提交",
        "此更改会丢弃你尚未审批的变更申请 {proposal}：请先等它获批或将其撤回，或者在文档中一并修改",
    ),
    ErrorCode.UNAUTHENTICATED: (
        (
            "登录无效：请检查用户名和密码。来自 Nacos 的用户只能用于 Nacos 端口，"
            "需由管理员在用户列表中将其转为普通用户，或运行 {convert}"
        ),
        "登录无效：请检查用户名和密码",
    ),
    ErrorCode.PERMISSION_DENIED: (
        "你没有 {action} 权限（范围：{namespace}/{service}）：请联系管理员授予包含该权限的角色",
        "请求不是来自本控制台的当前页面（{field}）：请重新加载页面",
    ),
    ErrorCode.TOO_MANY_ATTEMPTS: ("失败次数过多：请在 {retry_after_s} 秒后重试",),
    ErrorCode.OVERLOADED: ("节点繁忙，未做任何更改：请稍后重试",),
    ErrorCode.DISK_FULL: ("磁盘空间不足，未做任何更改",),
    ErrorCode.SHUTTING_DOWN: ("节点正在停止：请使用其他节点",),
    ErrorCode.SHARD_UNAVAILABLE: ("分片目前没有主副本，未做任何更改：请稍后重试",),
    ErrorCode.OUTCOME_UNKNOWN: ("更改可能已生效，也可能没有：请查看后再重试",),
    ErrorCode.UNAVAILABLE: ("节点暂时无法响应：请稍后查看结果或重试",),
    ErrorCode.DEADLINE_EXCEEDED: ("等待超时，更改可能已生效：请查看后再重试",),
}
"""Message templates by error code.

An error uses the first template whose placeholders it can all fill from its fields.
"""
_INPUT_CHARS_MAX = 1_000
_DEPTH_MAX = 5


_OWN_PROPOSAL = (
    "this change would discard your pending proposal {proposal}: have that approved first, withdraw"
    " it, or make both changes in the document"
)
"""The node's own message is written for the command."""


def fault(language: Language, error: SsGovernError) -> str:
    """Return an error's message, translated if possible."""
    for text in IN_CHINESE.get(error.code, ()) if language == "zh" else ():
        try:
            return text.format_map(error.fields)
        except KeyError:
            continue
    if error.code == ErrorCode.REVISION_CONFLICT and {"proposal", "command"} <= error.fields.keys():
        return _OWN_PROPOSAL.format_map(error.fields)
    is_input = error.code == ErrorCode.INVALID_ARGUMENT and len(error.message) <= _INPUT_CHARS_MAX
    return (
        InputProblem.translate(error.message, language, _DEPTH_MAX) if is_input else error.message
    )
