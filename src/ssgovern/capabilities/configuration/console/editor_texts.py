"""The texts that editor.js and drafts.js show. A key with dots is one of Ace's messages."""

from __future__ import annotations

SCRIPT_TEXTS: dict[str, tuple[str, str]] = {
    "editor_keys": (
        "Ctrl+F or ⌘F finds and replaces · Tab indents · Esc, then Tab, leaves the editor",
        "Ctrl+F 或 ⌘F 查找和替换 · Tab 缩进 · 先按 Esc 再按 Tab 离开编辑器",
    ),
    "editor_missing": (
        "This build has no code editor. Release wheels have one, as do builds made with npm.",
        "此构建不含代码编辑器。正式发布的 wheel 以及装有 npm 时的构建都带有编辑器。",
    ),
    "draft_restored": (
        "This is your unpublished edit of {time}.",
        "已恢复你在 {time} 未发布的编辑。",
    ),
    "draft_overtaken": (
        "A newer version has been published since: check the difference.",
        "此后已有新版本发布：请检查差异。",
    ),
    "draft_discard": ("Discard it", "丢弃"),
    "login_ended": (
        "Your log-in has ended. Your edit stays here: log in, then come back to this tab.",
        "登录已过期。你的编辑仍在此处：请重新登录，再回到此标签页。",
    ),
    "login_again": ("Log in in a new tab", "在新标签页登录"),
    "login_renewed": ("You are logged in again, and can go on.", "已重新登录，可以继续。"),
    "editor.scroller.aria-roledescription": ("editor", "编辑器"),
    "editor.scroller.aria-label": (
        "Content: Enter begins editing, Escape ends it",
        "内容：按 Enter 开始编辑，按 Esc 结束",
    ),
    "editor.gutter.aria-roledescription": ("line numbers", "行号"),
    "editor.gutter.aria-label": ("Line numbers and errors", "行号与错误"),
    "gutter.annotation.aria-label.error": ("Error in line $0", "第 $0 行有错误"),
    "gutter-tooltip.aria-label.error.singular": ("error", "错误"),
    "text-input.aria-roledescription": ("editor", "编辑器"),
    "text-input.aria-label": ("line $0", "第 $0 行"),
    "search-box.find.placeholder": ("Search for", "查找"),
    "search-box.find-all.text": ("All", "全部"),
    "search-box.replace.placeholder": ("Replace with", "替换为"),
    "search-box.replace-next.text": ("Replace", "替换"),
    "search-box.replace-all.text": ("All", "全部"),
    "search-box.toggle-replace.title": ("Show or hide replacing", "显示或隐藏替换"),
    "search-box.toggle-regexp.title": ("Regular expression", "正则表达式"),
    "search-box.toggle-case.title": ("Match case", "区分大小写"),
    "search-box.toggle-whole-word.title": ("Whole words", "全词匹配"),
    "search-box.toggle-in-selection.title": ("In the selection", "在选区中查找"),
    "search-box.search-counter": ("$0 of $1", "$0 / $1"),
}
