"""The texts that editor.js and drafts.js show. A key with dots is one of Ace's messages."""

from __future__ import annotations

from ssgovern.bilingual import Text

SCRIPT_TEXTS = {
    "editor_keys": Text(
        "Ctrl+F or ⌘F finds and replaces · Tab indents · Esc, then Tab, leaves the editor",
        "Ctrl+F 或 ⌘F 查找和替换 · Tab 缩进 · 先按 Esc 再按 Tab 离开编辑器",
    ),
    "editor_missing": Text(
        "This build has no code editor. Release wheels have one, as do builds made with npm.",
        "此构建不含代码编辑器。正式发布的 wheel 以及装有 npm 时的构建都带有编辑器。",
    ),
    "editor_too_long": Text(
        "Nothing was pasted, because the text may have at most {size} KiB.",
        "未粘贴任何内容：文本最大为 {size} KiB。",
    ),
    "draft_restored": Text(
        "This is your unpublished edit of {time}.", "已恢复你在 {time} 未发布的编辑。"
    ),
    "draft_overtaken": Text(
        "A newer version has been published since: check the difference.",
        "此后已有新版本发布：请检查差异。",
    ),
    "draft_discard": Text("Discard it", "丢弃"),
    "editor.scroller.aria-roledescription": Text("editor", "编辑器"),
    "editor.scroller.aria-label": Text(
        "Content: Enter begins editing, Escape ends it", "内容：按 Enter 开始编辑，按 Esc 结束"
    ),
    "editor.gutter.aria-roledescription": Text("line numbers", "行号"),
    "editor.gutter.aria-label": Text("Line numbers and errors", "行号与错误"),
    "gutter.annotation.aria-label.error": Text("Error in line $0", "第 $0 行有错误"),
    "gutter-tooltip.aria-label.error.singular": Text("error", "错误"),
    "text-input.aria-roledescription": Text("editor", "编辑器"),
    "text-input.aria-label": Text("line $0", "第 $0 行"),
    "search-box.find.placeholder": Text("Search for", "查找"),
    "search-box.find-all.text": Text("All", "全部"),
    "search-box.replace.placeholder": Text("Replace with", "替换为"),
    "search-box.replace-next.text": Text("Replace", "替换"),
    "search-box.replace-all.text": Text("All", "全部"),
    "search-box.toggle-replace.title": Text("Show or hide replacing", "显示或隐藏替换"),
    "search-box.toggle-regexp.title": Text("Regular expression", "正则表达式"),
    "search-box.toggle-case.title": Text("Match case", "区分大小写"),
    "search-box.toggle-whole-word.title": Text("Whole words", "全词匹配"),
    "search-box.toggle-in-selection.title": Text("In the selection", "在选区中查找"),
    "search-box.search-counter": Text("$0 of $1", "$0 / $1"),
}
