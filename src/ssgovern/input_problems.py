"""The errors of input that the console translates. Pure.

They share one `ErrorCode`, and reach the console as English messages: from its own node, from
another node or from the helper process.
"""

from __future__ import annotations

from ssgovern.bilingual import Catalog, Text


class InputProblem(Catalog):
    """A message, or a part of one. A specific member must come before a general one."""

    AT = Text("line {line}, column {column}: {}", "第 {line} 行第 {column} 列：{}")
    SYNTAX_AT = Text(
        "not valid {type}: line {line}, column {column}: {}",
        "第 {line} 行第 {column} 列的 {type} 语法有误（{}）",
    )
    SYNTAX = Text("not valid {type}: {}", "{type} 语法有误（{}）")
    EXPECTED = Text("expected {}, found {}", "应为{}，实际为 {}")
    A_RATE = Text("a rate, such as {} or {}", "速率，例如 {} 或 {}")
    A_DURATION = Text("a duration with its unit, such as {} or {}", "带单位的时长，例如 {} 或 {}")
    A_POSITIVE_DURATION = Text("a duration above zero", "大于零的时长")
    A_SIZE = Text("a size, such as {} or {}", "大小，例如 {} 或 {}")
    A_SHARE = Text("a share from 0% to 100%", " 0% 到 100% 的比例")
    A_WHOLE_NUMBER = Text("a whole number from {least} to {most}", " {least} 到 {most} 的整数")
    A_NETWORK = Text("an address or a network, such as {}", "地址或网段，例如 {}")
    A_DATE = Text("a date such as {} or {}", "日期，例如 {} 或 {}")
    A_METHOD = Text("an HTTP method", " HTTP 方法")
    A_NAME = Text("up to 64 letters, digits and {}", "最多 64 个英文字母、数字和 {}")
    A_KEY = Text(
        "caller, ip, path, lane, header:NAME, query:NAME or cookie:NAME",
        " header:名称、cookie:名称、ip 等",
    )
    A_HOST = Text("a host without a port, such as {} or {}", "不含端口的域名，例如 {} 或 {}")
    A_PREFIX = Text("the start of a path, such as {}", "路径的开头，例如 {}")
    UNKNOWN_FIELD = Text("unknown field: {}", "未知字段：{}")
    UNKNOWN_VALUE = Text("unknown value {!r:.80}: {}", "未知的值 {}：{}")
    DID_YOU_MEAN = Text("did you mean {}?", "是否想写 {}？")
    ALLOWED = Text("allowed are {}", "可用的有 {}")
    MISSING = Text("'{field}' is missing", "缺少 '{field}'")
    EXCLUSIVE = Text(
        "'{a}' and '{b}' exclude each other: remove one", "'{a}' 和 '{b}' 只能填写一个"
    )
    KEYS_AND_JWT = Text(
        "'keys' and 'jwt' exclude each other: to accept either, write two entries, of which the"
        " first matches the key's header",
        "'keys' 和 'jwt' 只能填写一个",
    )
    NO_THRESHOLD = Text(
        "a limit needs 'rate', 'concurrency' or 'adaptive'",
        "请填写 QPS 阈值（rate）或并发数（concurrency）",
    )
    REQUIRED = Text("this field is required", "此项必填")
    SAME_VERSION = Text(
        "choose another version for the remaining calls", "其余流量须使用另一个版本"
    )
    HIDDEN_RULE = Text(
        "rule {} can never match: rule {} of {} comes before it and matches all of its requests."
        " Edit or narrow the earlier one, or reorder them in the YAML",
        "有规则永远无法匹配：{2} 的规则 {1} 排在它前面，且匹配它的全部请求。"
        "请编辑那条规则，或缩小请求范围",
    )
    UNFIT_PREFIX = Text("no path that 'match.path' fits begins with {}", "所填路径都不以 {} 开头")
    UNFIT_URL = Text(
        "url must start with {}, and be ASCII without spaces",
        "地址须以 {} 开头，且只含 ASCII 字符、没有空格",
    )
    ZERO_RATE = Text(
        "to reject every call, write 'concurrency: 0' or a switch",
        "要拒绝所有调用，请将并发数设为 0，或使用开关",
    )
    SAME_NAME = Text("there is another rule {}: rename one", "已有同名规则 {}：请换一个名称")
    RELATIVE_PATH = Text(
        "{!r} can never match: a path starts with '/'", "{} 无法匹配：路径须以 / 开头"
    )
    MIXED_METHODS = Text(
        "routes with different methods need a rule each", "方法不同的接口需要各建一条规则"
    )
    NO_PAIR = Text("{}: write name=value", "{}：请写成 名称=值")
    NO_PAIR_ON_LINE = Text("{}: write name=value, one on each line", "{}：请写成 名称=值")
    NO_STEP = Text(
        "{!r} is not a step: write percentages from 0.01%, as in 5%,confirm,50%",
        "{} 不是有效的步骤：请写成 5%,confirm,50%",
    )
    VERSION_OR_ITEM = Text(
        "name either a new version or a configuration item", "新版本和配置项须填写且只能填写一个"
    )
    FALLING_STEPS = Text(
        "each step must have a higher percentage than the one before", "每一步的比例须大于前一步"
    )
    UNFIT_NAME = Text(
        "{field} {!r}: spaces, '*' and '?' are not allowed", "{}：名称中不能有空格、* 和 ?"
    )
    NO_SECRET_KEY = Text(
        "this node has no key for secrets: {}",
        "此节点没有用于密文的密钥：请用 ss-govern config new-key FILE 生成，"
        "并在每个节点上将 config.keys_file 设为该文件",
    )
    NAME_IS_ID = Text(
        "{} is the id of another namespace: choose another name",
        "{} 是另一个命名空间的 ID，请换一个名称",
    )
    ID_IS_NAME = Text("{} is the name of the namespace {}", "{} 是命名空间 {} 的名称")
    IN_FIELD = Text("{field}: {}", "{field}：{}")
