"""Texts of the configuration pages. See `server.api.http.console.texts`."""

from __future__ import annotations

from ssgovern.bilingual import Text
from ssgovern.capabilities.configuration.content.left_out import REASONS

TEXTS = {
    **{f"transfer_{kind}": text for kind, text in REASONS.items()},
    "role_is_config_reader": Text("reads configuration", "读取配置"),
    "role_is_config_publisher": Text("also publishes configuration", "还可发布配置"),
    "config": Text("Configuration", "配置"),
    "tab_config": Text("Configuration", "配置"),
    "config_own": Text(
        "The service's own items begin with {prefix}", "该服务自己的配置项以 {prefix} 开头"
    ),
    "config_search": Text("Search by name", "按名称（Data ID）搜索"),
    "config_search_text": Text("Search in contents, such as a host", "搜索内容，如主机名"),
    "config_every_group": Text("All groups", "全部分组"),
    "config_count": Text("Items: {n}", "配置项：{n}"),
    "config_found": Text("Found {n} of {of}", "在 {of} 个中找到 {n} 个"),
    "config_found_page": Text("Found on this page: {n}", "本页找到 {n} 个"),
    "config_search_all": Text("Search all namespaces and groups", "在全部命名空间和分组中搜索"),
    "config_search_on": Text(
        "Nothing found so far. Next searches the remaining items.",
        "目前没有找到。点击下一页继续搜索其余配置项。",
    ),
    "config_no_more": Text(
        "No further items. Earlier pages may have some.", "后面没有更多配置项。前面的页中可能还有。"
    ),
    "config_no_match": Text("No item here matches", "此处没有匹配的配置项"),
    "config_matches_elsewhere": Text(
        "Found in other namespaces or groups: {n}", "在其他命名空间或分组中找到 {n} 个"
    ),
    "config_absent": Text(
        "This item does not exist. Check its name, namespace and group.",
        "此配置项不存在。请检查名称、命名空间和分组。",
    ),
    "config_none_here": Text("No items here", "此处没有配置项"),
    "config_elsewhere": Text("There are items in:", "配置项位于："),
    "config_continue": Text("Continue", "继续"),
    "config_new_namespace": Text(
        "The namespace {ns} does not exist yet: publishing creates it.",
        "命名空间 {ns} 尚不存在：发布后将创建它。",
    ),
    "namespaces_text": Text(
        "A namespace is an environment. Programs, commands and rights use its id, so renaming it"
        " breaks nothing.",
        "一个命名空间就是一个环境。程序、命令和权限使用它的 ID，因此改名不会影响它们。",
    ),
    "namespace_add": Text("New namespace", "新建命名空间"),
    "namespace_edit": Text("Edit the namespace {ns}", "编辑命名空间 {ns}"),
    "namespace_id_help": Text(
        "Programs have it in their settings. It cannot be changed.",
        "程序通过此 ID 引用命名空间。创建后不能更改。",
    ),
    "namespace_name_help": Text(
        "Pages and notices show it instead of the id.", "页面和通知中显示名称，而不是 ID。"
    ),
    "namespace_production_help": Text(
        "Its pages and confirmations show a red mark. This does not change any right.",
        "它的页面和确认提示会带有红色标记，权限不受影响。",
    ),
    "namespace_exists": Text("The namespace {id} already exists", "命名空间 {id} 已存在"),
    "namespace_twin": Text(
        "{told}. The namespace {id} has the same name, so people may confuse them",
        "{told}。命名空间 {id} 与它同名，容易混淆",
    ),
    "did_namespace": Text("Saved the namespace {name}", "已保存命名空间 {name}"),
    "done_config_namespace": Text("Name a namespace", "为命名空间命名"),
    "compare_title": Text("Compare environments", "环境对比"),
    "compare_text": Text(
        "Choose a second namespace to see which items and keys it lacks. You can then promote"
        " single keys to it.",
        "选择另一个命名空间，查看它缺少哪些配置项和键。之后可以把单个键同步过去。",
    ),
    "compare_source": Text("Source", "源命名空间"),
    "compare_target": Text("Destination", "目标命名空间"),
    "compare_choose": Text("Choose…", "请选择…"),
    "compare_all": Text("all", "全部"),
    "compare_item": Text("Item", "配置项（Data ID）"),
    "compare_to_item": Text("Its name there", "在目标中的名称"),
    "compare_same_name": Text("the same", "同名"),
    "compare_go": Text("Compare", "对比"),
    "compare_summary": Text(
        "Items: {same} equal, {lacking} incomplete in {ns}, {other} with other differences.",
        "配置项：一致 {same} 个，在 {ns} 中缺失或缺键 {lacking} 个，有其他差异 {other} 个。",
    ),
    "compare_keys": Text(
        "Keys: {missing} missing in {ns}, {extra} only in {ns}, {changed} with other values,"
        " {respelled} spelled differently.",
        "键：{ns} 中缺少 {missing} 个，仅 {ns} 中有 {extra} 个，值不同 {changed} 个，拼写不同"
        " {respelled} 个。",
    ),
    "compare_hidden": Text("A hidden part differs.", "被隐藏的部分不同。"),
    "compare_reordered": Text(
        "In another order: {name} and a pattern with *. The first match may win.",
        "顺序不同：{name} 与带 * 的模式。先匹配的可能优先生效。",
    ),
    "compare_respelled": Text(
        "Spelled differently: {source} in {ns}, {target} in {namespace}. As keys of a map, these"
        " are two keys.",
        "拼写不同：{ns} 中为 {source}，{namespace} 中为 {target}。作为 Map 的键时，"
        "它们是两个不同的键。",
    ),
    "compare_more": Text(
        "{n} more are not shown. ss-govern config compare lists all.",
        "另有 {n} 个未显示。ss-govern config compare 会列出全部。",
    ),
    "compare_key": Text("Key", "键"),
    "compare_absent": Text("missing", "缺少"),
    "compare_missing": Text("The whole item is missing in {ns}", "{ns} 中缺少整个配置项"),
    "compare_extra": Text("Only {ns} has this item.", "只有 {ns} 中有此配置项。"),
    "compare_secret_differs": Text("The contents differ.", "内容不同。"),
    "compare_secret_keys": Text(
        "The item is secret, so its values are not shown. These keys change: {keys}",
        "内容是密文，因此不显示值。将更改以下键：{keys}",
    ),
    "compare_promote": Text("Promote the ticked keys to {ns}…", "将勾选的键同步到 {ns}…"),
    "compare_again": Text(
        "The items or the ticks have changed since the preview. Preview the keys again",
        "预览之后配置项或勾选发生了变化，请重新预览",
    ),
    "done_config_keys": Text("Promote keys", "同步配置键"),
    "config_meant": Text(" Did you mean {ns}?", "你是指 {ns} 吗？"),
    "config_nacos_public": Text(
        "Nacos clients that ask for public read the namespace default, unless the setting"
        " nacos.namespace names another. For them, choose default.",
        "请求 public 的 Nacos 客户端读取的是命名空间 default（除非 nacos.namespace 另有指定）。"
        "要供它们使用，请选择 default。",
    ),
    "config_nacos_group": Text(
        "Nacos clients that ask for DEFAULT_GROUP read the group default, not this one.",
        "请求 DEFAULT_GROUP 的 Nacos 客户端读取的是分组 default，而不是此分组。",
    ),
    "config_copy_all": Text("Copy all to…", "全部复制到…"),
    "copy_namespace_all": Text("Copy all items of {ns}", "复制 {ns} 的全部配置项"),
    "tick_matching": Text("Select all matches", "全选所有匹配项"),
    "tick_too_many": Text(
        "At most {n} items can be selected at once. Narrow the search.",
        "一次最多可选择 {n} 个配置项，请缩小搜索范围。",
    ),
    "tick_all": Text("Select all items on this page", "选择本页的全部配置项"),
    "ticked_n": Text("Selected: {n}", "已选择：{n}"),
    "ticked_names": Text("Selected items", "已选择的配置项"),
    "ticked_copy": Text("Copy to…", "复制到…"),
    "ticked_replace": Text("Replace text…", "替换文本…"),
    "ticked_export": Text("Export…", "导出…"),
    "ticked_delete": Text("Delete…", "删除…"),
    "ticked_title_copy": Text("Copy the selected items", "复制所选配置项"),
    "ticked_title_replace": Text("Replace text in the selected items", "在所选配置项中替换文本"),
    "ticked_title_export": Text("Export the selected items", "导出所选配置项"),
    "ticked_title_delete": Text("Delete the selected items", "删除所选配置项"),
    "ticked_none": Text("select items in the list first", "请先在列表中选择配置项"),
    "ticked_too_many": Text(
        "this is too much at once: select at most {n} items, or fewer if they are large",
        "一次处理的内容过多：最多选择 {n} 个配置项，内容较大时请再减少",
    ),
    "export_one_namespace": Text(
        "a zip file holds one namespace, but the selected items are in {names}",
        "一个 zip 文件只能包含一个命名空间，而所选配置项位于 {names}",
    ),
    "replace_text": Text(
        "Every occurrence is replaced, exactly as typed. Each changed item gets a new version.",
        "按输入的原样替换所有出现之处。每个被更改的配置项都会生成新版本。",
    ),
    "replace_old": Text("Replace", "查找"),
    "replace_new": Text("With", "替换为"),
    "replace_what": Text("enter a short text to replace", "请输入要替换的简短文本"),
    "done_config_replace": Text("Replace text in configuration", "替换配置中的文本"),
    "delete_text": Text(
        "Running programs, such as Nacos clients, may lose the values immediately; new ones find "
        "none. Versions can be restored.",
        "运行中的程序（如 Nacos 客户端）可能立即失去这些值，"
        "新启动的程序将找不到它们。各版本仍保留，可以回滚。",
    ),
    "delete_n": Text("Delete all ({n})", "全部删除（{n}）"),
    "done_config_delete_ticked": Text("Delete configuration", "删除配置"),
    "did_config_deletions": Text("Items deleted: {n}", "已删除的配置项：{n}"),
    "did_config_deletions_proposed": Text(
        "Items deleted: {n}; waiting for approval: {waiting}",
        "已删除的配置项：{n}；等待批准：{waiting}",
    ),
    "batch_faulty": Text(
        "Nothing can be published until these items are corrected or left out: {n}",
        "以下 {n} 个配置项须先改正或去掉，才能发布",
    ),
    "merge_meanwhile": Text(
        "{who} published version {n} while you were editing, with this change:",
        "你开始编辑后，{who} 发布了版本 {n}，更改如下：",
    ),
    "merge": Text("Merge it into my edit", "合并到我的编辑中"),
    "merge_clean": Text("The two edits change different lines.", "两次编辑更改的是不同的行。"),
    "merge_conflicts": Text(
        "Places that both edits change: {n}. The editor will show both texts there.",
        "有 {n} 处双方都作了更改，编辑器会在这些位置同时显示两种文本。",
    ),
    "merge_not": Text("Or overwrite version {n}", "或覆盖版本 {n}"),
    "merge_open": Text(
        "line {n}: both edits changed this; keep one text, and delete the three lines of markers",
        "第 {n} 行：双方都更改了此处；请保留一种文本，并删除三行标记",
    ),
    "followers": Text("Programs that use it", "使用它的程序"),
    "followers_none": Text(
        "No running program follows this item.", "没有运行中的程序订阅此配置项。"
    ),
    "followers_using": Text("{n} on version {version}", "{n} 个使用版本 {version}"),
    "followers_rejecting": Text("{n} rejected an update", "{n} 个拒绝了更新"),
    "followers_partial": Text(
        "No answer from node {nodes}: its programs are not listed.",
        "节点 {nodes} 未响应，其上的程序未列出。",
    ),
    "follower_rejected": Text("rejected", "已拒绝"),
    "config_export": Text("Export as zip", "导出为 zip"),
    "config_all_groups": Text("All groups of {ns}", "{ns} 的全部分组"),
    "export_text": Text(
        "The current versions of the items that you may read, without history.",
        "你有权读取的配置项的当前版本，不含历史。",
    ),
    "export_count": Text("Items: {n}; groups: {groups}", "配置项：{n}；分组：{groups}"),
    "export_download": Text("Download", "下载"),
    "export_one_group": Text("Only the group {group}", "仅分组 {group}"),
    "left_out_count": Text("Left out: {n}", "已跳过：{n}"),
    "did_leave_out": Text("{told}; left out: {n}", "{told}；已跳过：{n}"),
    "batch_stopped": Text(
        "Stopped; items published so far: {n}. {reason}",
        "已中止；此前已发布的配置项：{n}。{reason}",
    ),
    "batch_changed": Text(
        "nothing was published: an item or this form changed after the preview. Check again",
        "预览之后配置项或此表单又有更改，因此未发布任何内容：请重新检查",
    ),
    "batch_twice": Text(
        "{name} would go into the group {group} twice: keep the groups, or leave one out",
        "两个配置项都将成为分组 {group} 中的 {name}：请保留各自的分组，或去掉其中一个",
    ),
    "done_config_purge": Text("Purge old versions of {service}", "清除 {service} 的旧版本"),
    "config_not_searched": Text(
        "Not searched, because secret, not UTF-8 or a version on trial ({n}):",
        "未搜索（密文、非 UTF-8 或灰度版本，{n} 个）：",
    ),
    "config_import": Text("Import a zip", "导入 zip"),
    "did_config_batch": Text("Items published: {n}", "已发布的配置项：{n}"),
    "did_config_batch_proposed": Text(
        "Items published: {n}; waiting for approval: {waiting}",
        "已发布的配置项：{n}；等待批准：{waiting}",
    ),
    "config_copy": Text("Copy to…", "复制到…"),
    "done_config_copy": Text("Copy configuration", "复制配置"),
    "copy_one": Text("Copy {name}", "复制 {name}"),
    "copy_all": Text("Copy all items of the group", "复制分组中的全部配置项"),
    "copy_text": Text(
        "Current versions are copied, without history. Other items are left unchanged.",
        "复制当前版本，不含历史。其他配置项保持不变。",
    ),
    "copy_namespace": Text("To namespace", "目标命名空间"),
    "copy_group": Text("To group", "目标分组"),
    "copy_elsewhere": Text("choose another namespace or group", "请选择其他命名空间或分组"),
    "copy_nothing": Text("there is nothing to copy in {place}", "{place} 中没有可复制的配置项"),
    "copy_group_hint": Text("the same", "保持不变"),
    "copy_keeps_groups": Text(
        "a copy of all groups keeps their names: leave the group empty",
        "复制全部分组时保留各分组的名称：请将目标分组留空",
    ),
    "copy_too_long": Text(
        "this is too much for the console: use ss-govern config copy",
        "内容对控制台来说过多：请用 ss-govern config copy 复制",
    ),
    "done_config_import": Text("Import configuration", "导入配置"),
    "zip_text": Text(
        "A file exported by this console, Nacos or Apollo. Items not in the file are left "
        "unchanged. For larger files, use ss-govern config import.",
        "由本控制台、Nacos 或 Apollo 导出的文件。文件中没有的配置项保持不变。"
        "更大的文件请用 ss-govern config import。",
    ),
    "zip_file": Text(
        "Zip file, up to {size} and {n} items", "zip 文件，最大 {size}，最多 {n} 个配置项"
    ),
    "zip_too_large": Text(
        "This file is larger than {size}. Import it with: ss-govern config import FILE",
        "此文件大于 {size}，请用命令导入：ss-govern config import FILE",
    ),
    "zip_too_many": Text(
        "the console imports up to {n} items or {mib} MiB. For this file, run: {command}",
        "控制台最多导入 {n} 个配置项或 {mib} MiB。请用命令导入此文件：{command}",
    ),
    "zip_invalid": Text(
        "To import items with invalid syntax as text, use ss-govern config import with:",
        "要把语法有误的配置项作为文本导入，请用 ss-govern config import 并加上：",
    ),
    "zip_namespace": Text(
        "Namespace (default is Nacos's public)", "命名空间（default 即 Nacos 的 public）"
    ),
    "zip_keep_groups": Text(
        "Keep the name DEFAULT_GROUP; Nacos clients will not find these items",
        "保留分组名 DEFAULT_GROUP；Nacos 客户端将读不到这些配置项",
    ),
    "zip_twice": Text(
        "DEFAULT_GROUP and default become one group, and both have {names}: remove one of each",
        "DEFAULT_GROUP 与 default 将合为一个分组，而两者都有 {names}：请各去掉其中一个",
    ),
    "zip_group": Text("Into this group", "导入到此分组"),
    "zip_group_hint": Text("as in the file", "以文件为准"),
    "zip_env": Text("Apollo environment", "Apollo 的环境"),
    "zip_folder": Text("Folder in the file (--folder)", "压缩包中的目录（--folder）"),
    "zip_folder_hint": Text("detected", "自动识别"),
    "zip_nothing": Text("There are no items to publish.", "没有可发布的配置项。"),
    "zip_unchanged": Text("Already up to date: {n}", "已是最新：{n}"),
    "zip_missing": Text("choose a zip file first", "请先选择 zip 文件"),
    "zip_too_long": Text(
        "this is too much for the console: use ss-govern config export",
        "内容对控制台来说过多：请用 ss-govern config export 导出",
    ),
    "zip_same": Text("All items are already up to date.", "所有配置项均已如此。"),
    "other_encoding": Text(
        "If the text is garbled, save the file as UTF-8, or name its encoding in the command"
        " ss-govern config import:",
        "如果文本是乱码，请把文件另存为 UTF-8，或者在 ss-govern config import 命令中指定编码：",
    ),
    "converted_from": Text("converted from {form}", "已从 {form} 转换"),
    "zip_new": Text("new", "新"),
    "zip_publish": Text("Publish all ({n})", "全部发布（{n}）"),
    "config_none": Text("No items", "没有配置项"),
    "config_none_text": Text(
        "Items are settings for your programs, with a version for every change. Create one or"
        " import a Nacos or Apollo export above, or run: ss-govern config publish FILE",
        "配置项是程序运行所用的配置，每次更改都是一个版本。可在上方新建，或导入 Nacos、Apollo "
        "的导出文件，也可在终端执行：ss-govern config publish FILE",
    ),
    "config_first": Text("First page", "第一页"),
    "config_new": Text("New item", "新建配置项"),
    "config_name_help": Text(
        "Programs read the item by this name. Its ending suggests the type.",
        "程序按此名称读取配置项。扩展名用于推断类型。",
    ),
    "config_namespace_help": Text("Choose one, or type a new name.", "请选择，或输入新名称。"),
    "config_group_help": Text("The group that the programs read from.", "程序从此分组读取配置。"),
    "config_type_help": Text("The content is checked as this type.", "内容按此类型检查。"),
    "config_comment_help": Text("Optional. Kept in the history.", "可选，记入历史。"),
    "config_labels_help": Text("One name=value on each line.", "每行一个 名称=值。"),
    "config_details": Text("Details", "其他信息"),
    "type": Text("Type", "类型"),
    "size": Text("Size", "大小"),
    "description": Text("Description", "说明"),
    "labels": Text("Labels", "标签"),
    "comment": Text("Comment", "备注"),
    "comment_hint": Text("reason for the change", "原因，记入历史"),
    "content": Text("Content", "内容"),
    "author": Text("Published by", "发布者"),
    "published": Text("Published", "发布时间"),
    "history": Text("History", "历史"),
    "history_more": Text(
        "These are the newest versions. ss-govern config history shows all that are kept.",
        "仅显示最新的版本。ss-govern config history 可显示所有保留的版本。",
    ),
    "history_compare": Text("Compare", "比较"),
    "history_with": Text("with", "与"),
    "no_line_end": Text("no newline at end", "行尾无换行"),
    "edit": Text("Edit", "编辑"),
    "restore": Text("Roll back", "回滚"),
    "delete": Text("Delete", "删除"),
    "difference": Text("Difference", "差异"),
    "difference_old": Text("Before", "更改前"),
    "difference_new": Text("After", "更改后"),
    "present": Text("current", "当前"),
    "on_trial": Text("on trial", "灰度中"),
    "trial_n": Text("Version {n} is on trial", "版本 {n} 正在灰度"),
    "trial_text": Text(
        "On trial with {who}; the others have version {present}. To edit the item, promote or"
        " abandon this version first.",
        "灰度范围：{who}；其余程序使用版本 {present}。要编辑该配置项，请先全量发布或放弃此版本。",
    ),
    "trial_with": Text("on trial with {who}", "灰度范围：{who}"),
    "trial_first": Text(
        "Version {n} of {name} is on trial with some programs. Promote or abandon it on the "
        "page of the item, then edit.",
        "{name} 的版本 {n} 正在部分程序中灰度。请先在配置项页面全量发布或放弃它，再编辑。",
    ),
    "trial_ends": Text("This ends the trial.", "灰度随之结束。"),
    "trial_everybody": Text(
        "that would be every program: choose fewer, or publish to all",
        "这将是全部程序：请缩小范围，或发布到全部程序",
    ),
    "promote": Text("Promote", "全量发布"),
    "abandon": Text("Abandon", "放弃"),
    "promote_ask": Text(
        "Publish version {n} of {name} to all programs?", "将 {name} 的版本 {n} 发布到全部程序？"
    ),
    "abandon_ask": Text(
        "End the trial? Programs that run with version {n} of {name} go back to version {present}.",
        "结束灰度？使用 {name} 版本 {n} 的程序将回到版本 {present}。",
    ),
    "share": Text("Share in %", "比例（%）"),
    "share_change": Text("Change the share", "更改比例"),
    "share_wrong": Text("a share is a whole number from 1 to 100", "比例是 1 到 100 的整数"),
    "publish_to": Text("Publish to", "发布到"),
    "publish_all": Text("all programs", "全部程序"),
    "publish_rollout": Text("in steps, with automatic rollback", "逐步发布，变差时自动回滚"),
    "rollout_service": Text("Try it first on the service", "先在此服务上试用"),
    "rollout_proposed": Text(
        "The change needs approval. After that, start its rollout on the page of {name}.",
        "该变更需要审批。批准后，请在 {name} 的页面上开始灰度发布。",
    ),
    "publish_some": Text("some programs first (gray release)", "先在部分程序中灰度"),
    "to_all": Text("all programs", "全部程序"),
    "to_share": Text("{n} % of the programs", "{n}% 的程序"),
    "to_zones": Text(" in zone {names}", "（仅限可用区 {names}）"),
    "to_names": Text(" named {names}", "（仅限 {names}）"),
    "to_labels": Text(" with {names}", "（仅限标签 {names}）"),
    "zones": Text("Zones", "可用区"),
    "zones_hint": Text("any, or: east, west", "不限，或：east, west"),
    "names": Text("Hosts or clients", "IP、主机或客户端"),
    "names_hint": Text("any, or: web-1, 10.0.0.7", "不限，或：web-1, 10.0.0.7"),
    "version_n": Text("Version {n}", "版本 {n}"),
    "version_deleted": Text("deleted with version {n}", "已在版本 {n} 删除"),
    "version_restores": Text("rolled back to version {n}", "回滚到版本 {n}"),
    "difference_of": Text("From version {old} to version {new}", "从版本 {old} 到版本 {new}"),
    "difference_binary": Text(
        "The contents differ. Binary content cannot be compared line by line.",
        "内容不同。二进制内容无法逐行比较。",
    ),
    "difference_none": Text("The contents are the same.", "内容相同。"),
    "difference_more": Text("{n} more lines", "还有 {n} 行"),
    "content_elsewhere": Text(
        "Showing the beginning of {size}. See the raw content for the rest.",
        "仅显示开头，共 {size}。其余见原始内容。",
    ),
    "content_binary": Text(
        "This content is binary and available only in raw form.", "内容不是文本，可获取原始内容。"
    ),
    "raw": Text("Raw", "原始内容"),
    "restore_ask": Text(
        "Publish version {n} of {name} again? Subscribed programs apply it as soon as it is"
        " published.",
        "重新发布 {name} 的版本 {n}？发布后，订阅它的程序会立即使用。",
    ),
    "delete_ask": Text(
        "Delete {name}? Once it is deleted, running programs such as Nacos clients may lose its"
        " values, and new ones find none. Its versions stay and can be restored.",
        "删除 {name}？删除后，运行中的程序（如 Nacos 客户端）可能立即失去这些值，"
        "新启动的程序将找不到它。各版本仍保留，可以回滚。",
    ),
    "review": Text("Check and show the difference", "检查并显示差异"),
    "publish": Text("Publish", "发布"),
    "review_same": Text("No changes.", "没有任何更改。"),
    "review_meanwhile": Text(
        "{who} published version {n} while you were editing. The diff is against that "
        "version: lines shown as removed are missing from your text.",
        "你开始编辑后，{who} 发布了版本 {n}。差异以该版本为准：其中被删除的内容不在你的文本中。",
    ),
    "review_deleted": Text(
        "The item was deleted while you were editing. Publishing recreates it.",
        "你开始编辑后，该配置项已被删除。发布将重新创建它。",
    ),
    "review_again": Text(
        "the text was changed after the difference was shown: review it again",
        "显示差异后文本又有更改：请重新查看差异",
    ),
    "secret_item": Text("secret", "密文"),
    "secret_hidden": Text(
        "The content is secret. Viewing it is recorded in the audit log.",
        "内容是密文。查看者会记入审计。",
    ),
    "secret_show": Text("Show it", "显示"),
    "secret_compared": Text(
        "The content is secret: no difference is shown.", "内容是密文：不显示差异。"
    ),
    "secret_edit": Text(
        "The content is secret and not shown here. Leave it empty to keep it, or enter the"
        " complete new content.",
        "内容是密文，此处不显示。留空则保持不变，否则请填写全部新内容。",
    ),
    "secret_kept": Text("The secret content stays as it is.", "密文内容保持不变。"),
    "secret_empty": Text("The secret {name} would be empty.", "密文 {name} 的内容将为空。"),
    "secret_ends": Text(
        "This ends the item's secrecy: every reader will see its content.",
        "此更改将取消配置项的密文状态：所有读者都能看到其内容。",
    ),
    "secret_begins": Text(
        "The item becomes secret: programs need the right config-read-secret to read it.",
        "配置项将成为密文：程序需要 config-read-secret 权限才能读取。",
    ),
    "config_taken": Text(
        "{name} exists already. You are editing its version {n}.",
        "{name} 已存在。你正在编辑它的版本 {n}。",
    ),
    "compare_secret_missing": Text(
        "A secret is not copied: create it there.", "密文不能复制：请在那里新建。"
    ),
    "reach_all": Text(
        "This reaches all {n} programs that follow the item now.",
        "将发布到当前订阅此配置项的全部 {n} 个程序。",
    ),
    "reach_all_one": Text(
        "This reaches the one program that follows the item now.",
        "将发布到当前订阅此配置项的 1 个程序。",
    ),
    "reach_about": Text(
        "This reaches about {n} of the {total} programs that follow the item now.",
        "当前订阅此配置项的 {total} 个程序中，约 {n} 个会收到。",
    ),
    "reach_at_most": Text(
        "This reaches about {n} of the {total} programs that follow the item now, or fewer if"
        " some are in other zones.",
        "当前订阅此配置项的 {total} 个程序中，约 {n} 个会收到；其他可用区的程序不会收到。",
    ),
    "reach_too_few": Text(
        "This may reach no program: the share is too small for those that follow the item now"
        " ({total}).",
        "可能没有程序会收到：对当前订阅此配置项的 {total} 个程序而言，比例太小。",
    ),
    "reach_unnamed": Text(
        "This may reach no program: none of those that follow the item now ({total}) is listed"
        " with such a name or address.",
        "可能没有程序会收到：当前订阅此配置项的 {total} 个程序中，没有列出这样的名称或地址。",
    ),
    "trial_untried": Text(
        "No running program has version {n}, so nothing has tried it.",
        "没有运行中的程序使用版本 {n}，因此它未经试用。",
    ),
    "trial_users": Text(
        "Programs that use it: {n} of {total}.", "使用它的程序：{n} 个，共 {total} 个。"
    ),
    "follower_outside": Text("not in the trial", "不在灰度范围内"),
    "version_repeats": Text("the content of version {n}", "内容同版本 {n}"),
    "batch_counts": Text(
        "New items: {new}. Existing items that will be replaced: {replaced}.",
        "新建配置项：{new} 个。将被覆盖的已有配置项：{replaced} 个。",
    ),
    "batch_secrets": Text("Secrets among them: {n}.", "其中密文：{n} 个。"),
    "batch_skip": Text("Skip the existing items ({n})", "跳过已有的配置项（{n}）"),
    "batch_replaces": Text("replaces version {n}", "覆盖版本 {n}"),
    "secret_begin": Text(
        "Secret: kept encrypted and shown only on request, also in later versions",
        "密文：加密保存，仅在请求时显示，对以后的版本也有效",
    ),
    "secret_end": Text(
        "No longer secret: everybody with config-read sees it",
        "不再是密文：有 config-read 权限的人都能看到",
    ),
    "somebody": Text("Somebody", "有人"),
    "did_config_publish": Text("Published {name} as version {n}", "已发布 {name}，版本 {n}"),
    "did_config_trial": Text(
        "Version {n} of {name} is on trial with {who}", "{name} 的版本 {n} 正在灰度，范围：{who}"
    ),
    "did_config_delete": Text("Deleted {name}", "已删除 {name}"),
    "done_config_publish": Text("Publish {service}", "发布 {service}"),
    "done_config_restore": Text("Restore {service}", "回滚 {service}"),
    "done_config_promote": Text("Promote the trial of {service}", "全量发布 {service} 的灰度版本"),
    "done_config_abandon": Text("Abandon the trial of {service}", "放弃 {service} 的灰度版本"),
    "done_config_share": Text(
        "Change the share of {service} on trial", "更改 {service} 的灰度比例"
    ),
    "done_config_approve": Text("Approve a change of {service}", "批准 {service} 的更改"),
    "done_config_refuse": Text(
        "Refuse or withdraw a change of {service}",
        "拒绝或撤回 {service} 的更改",
    ),
    "done_config_refused": Text("Refuse a change of {service}", "拒绝 {service} 的更改"),
    "done_config_withdrawn": Text("Withdraw a change of {service}", "撤回 {service} 的更改"),
    "done_namespace_approval_on": Text("Turn approval on for {name}", "为 {name} 开启审批"),
    "done_namespace_approval_off": Text("Turn approval off for {name}", "为 {name} 关闭审批"),
    "done_namespace_name": Text("Name the namespace {name}", "为命名空间 {name} 命名"),
    "done_namespace_marked": Text("Marked {name} as production", "将 {name} 标记为生产环境"),
    "done_namespace_unmarked": Text(
        "Removed the production mark of {name}", "取消 {name} 的生产环境标记"
    ),
    "done_config_decide": Text("Decide on a change of {service}", "决定 {service} 的更改"),
    "done_config_propose": Text("Propose a change of {name}", "申请变更 {name}"),
    "done_config_release": Text("Release {service}", "批量发布 {service}"),
    "done_config_read_secret": Text("Show the secret {service}", "查看密文 {service}"),
    "done_config_delete": Text("Delete {service}", "删除 {service}"),
    "done_config_review": Text("Compare {service}", "比较 {service}"),
    "done_config_rotate_key": Text("Re-encrypt secret configuration", "重新加密密文配置"),
    "done_read_config": Text("Read {name}", "读取 {name}"),
    "done_list_config": Text("List configuration", "列出配置"),
}
