"""Texts of the configuration pages. See `api.http.console.texts`."""

from __future__ import annotations

from ssgovern.capabilities.configuration.content.left_out import REASONS

_REASONS_IN_CHINESE = {
    "empty": "文件为空",
    "system": "由操作系统添加",
    "hidden": "隐藏文件或备份文件",
    "link": "符号链接",
    "outside": "不在所导入的目录中",
    "no_file": "元数据中列出了它，但压缩包中没有该文件",
    "not_apollo": "名称不是 APPLICATION+CLUSTER+NAMESPACE",
    "environment": "其他环境",
    "cipher": "Nacos 导出时已将其解密；请用 ss-govern config import --secret 'cipher-*' 导入",
    "encrypted": "Nacos 加密存储了它；请在 Nacos 控制台导出",
    "tenant": "Nacos 的另一个命名空间；用 --tenant 选择",
    "secret": "密文；可用 ss-govern config copy 复制",
    "no_right": "密文；读取它需要 config-read-secret 权限",
    "trial": "其灰度版本；当前版本已包含",
    "name": "其名称不能用作 zip 文件中的路径",
    "folder": "此目录被视为压缩包的顶层",
    "linked": "只含覆盖其他应用公共 namespace 的键",
    "gone": "已被删除",
    "no_match": "不含该文本（区分大小写）",
    "not_replaced": "密文；请单独编辑",
    "nacos_group": "导入到分组 default，Nacos 客户端从这里读取",
    "nacos_namespace": (
        "请求此命名空间的 Nacos 客户端读取的是配置 nacos.namespace 指定的命名空间，通常为 default；"
        "要供它们使用，请导入到该命名空间"
    ),
    "nacos_merged": "压缩包中还有 DEFAULT_GROUP；两个分组将合为一个",
    "as_text": "语法有误，已作为文本导入",
}

TEXTS: dict[str, tuple[str, str]] = {
    **{f"transfer_{kind}": (text, _REASONS_IN_CHINESE[kind]) for kind, text in REASONS.items()},
    "role_is_config_reader": ("reads configuration", "读取配置"),
    "role_is_config_publisher": ("also publishes configuration", "还可发布配置"),
    "config": ("Configuration", "配置"),
    "tab_config": ("Configuration", "配置"),
    "config_own": (
        "The service's own items begin with {prefix}",
        "该服务自己的配置项以 {prefix} 开头",
    ),
    "config_text": (
        "Settings for your programs. Every change is a version; earlier ones can be restored.",
        "程序运行所用的配置。每次更改都是一个版本，早先的版本可以恢复。",
    ),
    "config_search": ("Search items by name prefix", "搜索配置项：名称的开头"),
    "config_search_text": ("Search in contents", "内容中的文本"),
    "followers": ("Programs", "使用方"),
    "followers_none": ("No running program follows this item.", "没有运行中的程序订阅此配置项。"),
    "followers_using": ("{n} on version {version}", "{n} 个使用版本 {version}"),
    "followers_rejecting": ("{n} rejected an update", "{n} 个拒绝了更新"),
    "followers_partial": (
        "No answer from node {nodes}: its programs are not listed.",
        "节点 {nodes} 未响应，其上的程序未列出。",
    ),
    "follower_rejected": ("rejected", "已拒绝"),
    "config_export": ("Export as zip", "导出为 zip"),
    "config_all_groups": ("All groups of {ns}", "{ns} 的全部分组"),
    "export_text": (
        "The current versions of the items that you may read, without history.",
        "你有权读取的配置项的当前版本，不含历史。",
    ),
    "export_count": ("Items: {n}; groups: {groups}", "配置项：{n}；分组：{groups}"),
    "export_download": ("Download", "下载"),
    "export_one_group": ("Only the group {group}", "仅分组 {group}"),
    "left_out_count": ("Left out: {n}", "已跳过：{n}"),
    "did_leave_out": ("{told}; left out: {n}", "{told}；已跳过：{n}"),
    "batch_stopped": (
        "Stopped; items published so far: {n}. {reason}",
        "已中止；此前已发布的配置项：{n}。{reason}",
    ),
    "batch_twice": (
        "{name} would go into the group {group} twice: keep the groups of the file",
        "{name} 将两次写入分组 {group}：请保留文件中的分组",
    ),
    "done_purge_config": ("Purge old versions of {name}", "清除 {name} 的旧版本"),
    "done_config_purge": ("Purge old versions of {service}", "清除 {service} 的旧版本"),
    "config_not_searched": (
        "Not searched, because secret or not UTF-8: {names}",
        "未搜索（密文或非 UTF-8）：{names}",
    ),
    "config_import": ("Import a zip", "导入 zip"),
    "config_imported": ("imported in the console", "在控制台导入"),
    "did_config_batch": ("Items published: {n}", "已发布的配置项：{n}"),
    "did_config_batch_proposed": (
        "Items published: {n}; waiting for approval: {waiting}",
        "已发布的配置项：{n}；等待批准：{waiting}",
    ),
    "config_copy": ("Copy to…", "复制到…"),
    "config_copied": ("copied from {place}", "复制自 {place}"),
    "done_config_copy": ("Copy configuration", "复制配置"),
    "copy_one": ("Copy {name}", "复制 {name}"),
    "copy_all": ("Copy all items of the group", "复制分组中的全部配置项"),
    "copy_text": (
        "Current versions are copied, without history. Other items are left unchanged.",
        "复制当前版本，不含历史。其他配置项保持不变。",
    ),
    "copy_namespace": ("To namespace", "目标命名空间"),
    "copy_group": ("To group", "目标分组"),
    "copy_elsewhere": ("choose another namespace or group", "请选择其他命名空间或分组"),
    "copy_nothing": ("there is nothing to copy in {place}", "{place} 中没有可复制的配置项"),
    "copy_group_hint": ("the same", "保持不变"),
    "copy_keeps_groups": (
        "a copy of all groups keeps their names: leave the group empty",
        "复制全部分组时保留各分组的名称：请将目标分组留空",
    ),
    "copy_too_long": (
        "this is too much for the console: use ss-govern config copy",
        "内容对控制台来说过多：请用 ss-govern config copy 复制",
    ),
    "done_config_import": ("Import configuration", "导入配置"),
    "zip_text": (
        (
            "A file exported by this console, Nacos or Apollo. Items not in the file are left "
            "unchanged. For larger files, use ss-govern config import."
        ),
        (
            "由本控制台、Nacos 或 Apollo 导出的文件。文件中没有的配置项保持不变。"
            "更大的文件请用 ss-govern config import。"
        ),
    ),
    "zip_file": ("Zip file, up to {size}", "zip 文件，最大 {size}"),
    "zip_group": ("Into this group", "导入到此分组"),
    "zip_group_hint": ("as in the file", "以文件为准"),
    "zip_env": ("Apollo environment", "Apollo 的环境"),
    "zip_folder": ("Folder in the file (--folder)", "压缩包中的目录（--folder）"),
    "zip_folder_hint": ("detected", "自动识别"),
    "zip_nothing": ("There are no items to publish.", "没有可发布的配置项。"),
    "zip_unchanged": ("Already up to date: {n}", "已是最新：{n}"),
    "zip_missing": ("choose a zip file first", "请先选择 zip 文件"),
    "zip_too_long": (
        "this is too much for the console: use ss-govern config export",
        "内容对控制台来说过多：请用 ss-govern config export 导出",
    ),
    "zip_same": ("All items are already up to date.", "所有配置项均已如此。"),
    "converted_from": ("converted from {form}", "已从 {form} 转换"),
    "zip_new": ("new", "新"),
    "zip_publish": ("Publish all ({n})", "全部发布（{n}）"),
    "config_none": ("No items", "没有配置项"),
    "config_none_text": (
        (
            "No matching items in this namespace and group. Create one with the form below, or "
            "from a shell: ss-govern config publish FILE"
        ),
        (
            "该命名空间和分组中没有符合条件的配置项。可用下面的表单新建，或在终端执行："
            "ss-govern config publish FILE"
        ),
    ),
    "config_first": ("First page", "第一页"),
    "config_new": ("New item", "新建配置项"),
    "config_new_name": ("Name of the new item, e.g. orders.yaml", "新配置项的名称，如 orders.yaml"),
    "type": ("Type", "类型"),
    "size": ("Size", "大小"),
    "description": ("Description", "说明"),
    "labels": ("Labels", "标签"),
    "labels_hint": ("one per line: team=shop", "每行一个：team=shop"),
    "comment": ("Comment", "备注"),
    "comment_hint": ("reason for the change", "原因，记入历史"),
    "content": ("Content", "内容"),
    "author": ("Published by", "发布者"),
    "published": ("Published", "发布时间"),
    "history": ("History", "历史"),
    "history_more": (
        "These are the newest. ss-govern config history shows all that are kept.",
        "仅显示最新的版本。ss-govern config history 可显示所有保留的版本。",
    ),
    "history_compare": ("Compare", "比较"),
    "history_with": ("with", "与"),
    "no_line_end": ("no newline at end", "行尾无换行"),
    "edit": ("Edit", "编辑"),
    "restore": ("Restore", "恢复"),
    "delete": ("Delete", "删除"),
    "difference": ("Difference", "差异"),
    "difference_old": ("Before", "更改前"),
    "difference_new": ("After", "更改后"),
    "present": ("present", "当前"),
    "on_trial": ("on trial", "试用中"),
    "trial_n": ("Version {n} is on trial", "版本 {n} 正在试用"),
    "trial_text": (
        (
            "On trial with {who}; the others have version {present}. To edit the item, promote or"
            " abandon this version first."
        ),
        "试用范围：{who}；其余程序使用版本 {present}。要编辑该配置项，请先推广或放弃此版本。",
    ),
    "trial_with": ("on trial with {who}", "试用范围：{who}"),
    "trial_first": (
        (
            "Version {n} of {name} is on trial with some programs. Promote or abandon it on the "
            "page of the item, then edit."
        ),
        "{name} 的版本 {n} 正在部分程序中试用。请先在配置项页面推广或放弃它，再编辑。",
    ),
    "trial_ends": ("This ends the trial.", "试用随之结束。"),
    "trial_everybody": (
        "that would be every program: choose fewer, or publish to all",
        "这将是全部程序：请缩小范围，或发布到全部程序",
    ),
    "promote": ("Promote", "推广"),
    "abandon": ("Abandon", "放弃"),
    "promote_ask": (
        "Publish version {n} of {name} to all programs?",
        "将 {name} 的版本 {n} 发布到全部程序？",
    ),
    "abandon_ask": (
        "End the trial? Programs that run with version {n} of {name} go back to version {present}.",
        "结束试用？使用 {name} 版本 {n} 的程序将回到版本 {present}。",
    ),
    "promoted_n": ("promoted version {n}", "推广版本 {n}"),
    "abandoned_n": ("abandoned version {n}", "放弃版本 {n}"),
    "share": ("Share in %", "比例（%）"),
    "share_change": ("Change the share", "更改比例"),
    "share_wrong": ("a share is a whole number from 1 to 100", "比例是 1 到 100 的整数"),
    "publish_to": ("Publish to", "发布到"),
    "publish_all": ("all programs", "全部程序"),
    "publish_some": ("some first, on trial", "先在部分程序中试用"),
    "to_all": ("all programs", "全部程序"),
    "to_share": ("{n} % of the programs", "{n}% 的程序"),
    "to_zones": (" in zone {names}", "，可用区 {names}"),
    "to_names": (" named {names}", "，名称 {names}"),
    "to_labels": (" with {names}", "，标签 {names}"),
    "zones": ("Zones", "可用区"),
    "zones_hint": ("any, or: east, west", "不限，或：east, west"),
    "names": ("Hosts or clients", "主机或客户端"),
    "names_hint": ("any, or: web-1, web-2", "不限，或：web-1, web-2"),
    "version_n": ("Version {n}", "版本 {n}"),
    "version_deleted": ("deleted with version {n}", "已在版本 {n} 删除"),
    "version_restores": ("version {n} again", "恢复自版本 {n}"),
    "difference_of": ("From version {old} to version {new}", "从版本 {old} 到版本 {new}"),
    "difference_none": ("The contents are the same.", "内容相同。"),
    "difference_more": ("{n} more lines", "还有 {n} 行"),
    "content_elsewhere": (
        "Showing the beginning of {size}. See the raw content for the rest.",
        "仅显示开头，共 {size}。其余见原始内容。",
    ),
    "content_binary": (
        "This content is binary and available only in raw form.",
        "内容不是文本，可获取原始内容。",
    ),
    "raw": ("Raw", "原始内容"),
    "restore_ask": (
        "Publish version {n} of {name} again? Subscribed programs apply it immediately.",
        "重新发布 {name} 的版本 {n}？关注它的程序会立即使用。",
    ),
    "delete_ask": (
        (
            "Delete {name}? Programs keep the last value they have; new ones find none. Versions "
            "stay and can be restored."
        ),
        "删除 {name}？运行中的程序保留最后的值，新启动的程序将找不到它。各版本仍保留，可以恢复。",
    ),
    "review": ("Check and show the difference", "检查并显示差异"),
    "publish": ("Publish", "发布"),
    "review_same": ("No changes.", "没有任何更改。"),
    "review_meanwhile": (
        (
            "{who} published version {n} while you were editing. The diff is against that "
            "version: lines shown as removed are missing from your text."
        ),
        "您开始编辑后，{who} 发布了版本 {n}。差异以该版本为准：其中被删除的内容不在您的文本中。",
    ),
    "review_deleted": (
        "The item was deleted while you were editing. Publishing recreates it.",
        "您开始编辑后，该配置项已被删除。发布将重新创建它。",
    ),
    "review_again": (
        "the text was changed after the difference was shown: review it again",
        "显示差异后文本又有更改：请重新查看差异",
    ),
    "proposals": ("Awaiting approval", "等待批准"),
    "proposal_n": ("Proposal {n}", "提议 {n}"),
    "proposal_by": ("by {who}", "提议者：{who}"),
    "proposal_delete": ("deletes the item", "删除该配置项"),
    "proposal_new": ("Not published yet.", "尚未发布。"),
    "approved_by": ("approved by {who}", "批准者：{who}"),
    "approve": ("Approve", "批准"),
    "withdraw": ("Withdraw", "撤回"),
    "refuse": ("Refuse", "拒绝"),
    "approve_ask": (
        "Publish this version of {name}? Subscribed programs apply it immediately.",
        "发布 {name} 的这个版本？关注它的程序会立即使用。",
    ),
    "refuse_ask": ("Discard this proposal for {name}?", "放弃对 {name} 的这个提议？"),
    "did_config_propose": (
        "Proposed: somebody else has to approve {name}",
        "已提议：{name} 须由他人批准",
    ),
    "did_config_refuse": ("The proposal for {name} is refused", "对 {name} 的提议已拒绝"),
    "secret_item": ("secret", "密文"),
    "secret_hidden": (
        "The content is secret. Viewing it is recorded in the audit log.",
        "内容是密文。查看者会记入审计。",
    ),
    "secret_show": ("Show it", "显示"),
    "secret_compared": (
        "The content is secret: no difference is shown.",
        "内容是密文：不显示差异。",
    ),
    "secret_edit": (
        "The content is secret and not shown here: enter the complete new content.",
        "内容是密文，此处不显示：请重新填写全部内容。",
    ),
    "secret_begin": (
        "Secret: kept encrypted and shown only on request, also in later versions",
        "密文：加密保存，仅在请求时显示，对以后的版本也有效",
    ),
    "secret_end": (
        "No longer secret: everybody with config-read sees it",
        "不再是密文：有 config-read 权限的人都能看到",
    ),
    "somebody": ("Somebody", "有人"),
    "did_config_publish": ("{name} is at version {n}", "{name} 已是版本 {n}"),
    "did_config_trial": (
        "Version {n} of {name} is on trial with {who}",
        "{name} 的版本 {n} 正在试用，范围：{who}",
    ),
    "did_config_delete": ("{name} is deleted", "{name} 已删除"),
    "done_config_publish": ("Publish {service}", "发布 {service}"),
    "done_config_restore": ("Restore {service}", "恢复 {service}"),
    "done_config_promote": ("Promote the trial of {service}", "推广 {service} 的试用版本"),
    "done_config_abandon": ("Abandon the trial of {service}", "放弃 {service} 的试用版本"),
    "done_config_share": ("Change the share of {service} on trial", "更改 {service} 的试用比例"),
    "done_config_approve": ("Approve a change of {service}", "批准 {service} 的更改"),
    "done_config_refuse": ("Refuse a change of {service}", "拒绝 {service} 的更改"),
    "done_config_decide": ("Decide on a change of {service}", "决定 {service} 的更改"),
    "done_propose_config": ("Propose {name}", "提议 {name}"),
    "done_approve_config": ("Approve a change of {name}", "批准 {name} 的更改"),
    "done_refuse_config": ("Refuse a change of {name}", "拒绝 {name} 的更改"),
    "done_config_reveal": ("Show the secret {service}", "查看密文 {service}"),
    "done_config_delete": ("Delete {service}", "删除 {service}"),
    "done_config_review": ("Compare {service}", "比较 {service}"),
    "done_rotate_key_config": ("Re-encrypt secret configuration", "重新加密密文配置"),
    "done_publish_config": ("Publish {name}", "发布 {name}"),
    "done_delete_config": ("Delete {name}", "删除 {name}"),
    "done_read_config": ("Read {name}", "读取 {name}"),
    "done_list_config": ("List configuration", "列出配置"),
}
