"""Texts of proposals, the inbox and the switch for approval."""

from __future__ import annotations

from ssgovern.bilingual import Text

TEXTS = {
    "approvals": Text("Approvals", "审批"),
    "keywords_approvals": Text(
        "proposals inbox review reviewers refused",
        "变更申请 待办 审核 审批人 发布审核",
    ),
    "approvals_text": Text(
        "In a namespace with approval, a change of configuration or rules is a proposal until a"
        " second person approves it.",
        "在开启了审批的命名空间中，配置和规则的更改先成为变更申请，经他人批准后才会发布。",
    ),
    "approvals_where": Text(
        "Changes need approval in: {names}", "以下命名空间的更改须经审批：{names}"
    ),
    "approvals_nowhere": Text(
        "Approval is off in all namespaces that you can see, so changes are published at once.",
        "你能看到的命名空间都未开启审批，更改会直接发布。",
    ),
    "approvals_switch": Text("Turn approval on or off", "开启或关闭审批"),
    "approvals_upgrading": Text(
        "This page works once all nodes are upgraded. Until then, the page Configuration lists"
        " the pending proposals.",
        "所有节点升级完成后此页面才可用。在此之前，请在“配置”页面查看待审批的变更申请。",
    ),
    "inbox_to_review": Text("Waiting for your review", "待我审批"),
    "inbox_own": Text("Your proposals", "我的申请"),
    "inbox_others": Text("Other pending proposals", "其他未处理的申请"),
    "inbox_none_to_review": Text(
        "Nothing is waiting for your review.",
        "没有需要你审批的变更申请。",
    ),
    "inbox_none_own": Text("You have no recent proposals.", "你最近没有提交变更申请。"),
    "inbox_more": Text(
        "These are the first {n}. ss-govern config inbox lists all.",
        "仅显示前 {n} 个。ss-govern config inbox 可列出全部。",
    ),
    "approval": Text("Approval", "审批"),
    "approval_on": Text("required", "已开启"),
    "approval_off": Text("off", "未开启"),
    "approval_by_role": Text("required by a role", "由角色开启"),
    "approval_switch": Text("Changes need approval", "更改须经审批"),
    "approval_switch_help": Text(
        "Configuration and rules are published only after a second person approves them. This"
        " also holds for administrators and pipelines.",
        "配置和规则须经他人批准后才会发布，对管理员和流水线同样有效。",
    ),
    "approval_needs_users": Text(
        "To require approval for changes, first turn on access control.",
        "要让更改须经审批，请先开启访问控制。",
    ),
    "approval_kept": Text(
        "Whatever this switch says, changes need approval where these roles grant config-approve:"
        " {roles}.",
        "无论此开关如何设置，以下角色授予 config-approve 的范围内，更改仍须审批：{roles}。",
    ),
    "did_approval_on": Text("{told}. Its changes need approval", "{told}，其中的更改须经审批"),
    "did_approval_off": Text(
        "{told}. Its changes no longer need approval",
        "{told}，其中的更改不再需要审批",
    ),
    "approval_off_confirm": Text("Yes, turn approval off", "确认关闭审批"),
    "approval_off_help": Text(
        "This deletes the role {role}, so its reviewers lose the rights that it grants.",
        "此操作将删除角色 {role}，审批人将失去该角色授予的权限。",
    ),
    "approval_off_unconfirmed": Text(
        "Confirm that you want to turn approval off.", "请先确认要关闭审批。"
    ),
    "no_reviewers": Text(
        "No reviewer is chosen. Unless others get the right through a role, only administrators"
        " can approve, and not their own changes.",
        "尚未选择审批人。除非其他人通过角色获得审批权限，否则只有管理员可以审批，且不能批准自己的更改。",
    ),
    "reviewers": Text("Reviewers", "审批人"),
    "reviewers_help": Text(
        "They get the role {role}. Administrators can approve too, and nobody can approve their"
        " own change. For single sign-on, give that role to a group in sso.roles.",
        "审批人将获得角色 {role}。管理员也可以审批，但任何人都不能批准自己的更改。"
        "单点登录的用户请在 sso.roles 中按用户组授予该角色。",
    ),
    "propose": Text("Submit for approval", "提交审批"),
    "propose_to": Text("Propose to {verb}", "申请{verb}"),
    "only_proposes": Text(
        "This needs approval: nothing changes until a reviewer approves it. ",
        "此操作须经审批：批准之前不会有任何更改。",
    ),
    "batch_propose": Text("Submit all for approval ({n})", "全部提交审批（{n}）"),
    "batch_proposes": Text(
        "Items that need approval: {n}. They do not change until a reviewer approves them.",
        "其中 {n} 个配置项须经审批，批准之前不会更改。",
    ),
    "proposals": Text("Awaiting approval", "等待审批"),
    "proposals_closed": Text("Earlier proposals", "已结束的变更申请"),
    "proposals_left": Text(
        " Their pending proposals ({n}) can then no longer be approved: {names}.",
        "其 {n} 个待审批的变更申请将无法再获批准：{names}。",
    ),
    "why_proposal": Text(
        "A change of {name} in {namespace} awaits approval",
        "{namespace} 中 {name} 的变更申请等待审批",
    ),
    "proposal": Text("Proposal", "变更申请"),
    "proposal_n": Text("Proposal {n}", "变更申请 {n}"),
    "proposal_author": Text("Proposed by", "申请人"),
    "proposal_by": Text("Proposed by {who}", "申请人：{who}"),
    "proposal_is_open": Text("awaiting approval", "待审批"),
    "proposal_is_outdated": Text("outdated", "已过时"),
    "proposal_is_approved": Text("approved", "已批准"),
    "proposal_is_refused": Text("refused", "已拒绝"),
    "proposal_is_withdrawn": Text("withdrawn", "已撤回"),
    "proposal_why_approved": Text(
        "{who} approved it as version {n}.",
        "{who} 已批准，发布为版本 {n}。",
    ),
    "proposal_why_refused": Text("{who} refused it.", "{who} 拒绝了此申请。"),
    "proposal_why_withdrawn": Text("{who} withdrew it.", "{who} 撤回了此申请。"),
    "proposal_why_replaced": Text(
        "{who} replaced it with a newer proposal.",
        "{who} 提交了新的申请来替换它。",
    ),
    "proposal_why_item_changed": Text(
        "Version {n} by {who} was published since.",
        "此后已发布了 {who} 的版本 {n}。",
    ),
    "proposal_why_schema_changed": Text(
        "{who} has since changed the schema, or the item that it describes.",
        "此后 {who} 更改了 Schema 或它所描述的配置项。",
    ),
    "proposal_why_author_left": Text(
        "Its author was removed or disabled.",
        "申请人已被删除或停用。",
    ),
    "proposal_outdated_text": Text(
        "It can no longer be approved, but its text can be proposed again.",
        "此申请无法再获批准，但可以基于其内容重新提交。",
    ),
    "proposal_waits": Text(
        "A reviewer has to approve it. Reviewers find it under Approvals.",
        "等待审批人批准。审批人可在“审批”页面看到此申请。",
    ),
    "proposal_adds": Text("New rule:", "新规则："),
    "proposal_removes": Text("Old rule:", "原规则："),
    "proposal_delete": Text("deletes the item", "删除该配置项"),
    "proposal_new": Text("This item has not been published yet.", "此配置项尚未发布。"),
    "proposal_own": Text("Your proposal {n} is still pending.", "你的变更申请 {n} 尚未处理。"),
    "proposal_continue": Text("Edit and resubmit", "修改后重新提交"),
    "proposal_continued": Text(
        "You are editing the text of proposal {n}.",
        "你正在编辑变更申请 {n} 的内容。",
    ),
    "proposal_no_text": Text(
        "The editor cannot continue from this proposal. Edit the item instead.",
        "无法在此申请的内容上继续编辑，请直接编辑配置项。",
    ),
    "proposal_replaced": Text(
        "This replaces your proposal {n} for {name}. Any of its changes that you do not repeat"
        " here are left out. To keep them, have it approved first.",
        "此操作将替换你对 {name} 的变更申请 {n}，其中未包含在本次更改中的内容不会发布。如需保留，"
        "请先等待它获得批准。",
    ),
    "approved_by": Text("approved by {who}", "批准者：{who}"),
    "approve": Text("Approve", "批准"),
    "approve_ask": Text(
        "Approve and publish this change of {name}? Subscribed programs apply it immediately.",
        "批准并发布 {name} 的这次更改？订阅它的程序会立即使用。",
    ),
    "withdraw": Text("Withdraw", "撤回"),
    "withdraw_ask": Text(
        "Withdraw your proposal for {name}? Its text is kept.",
        "撤回你对 {name} 的变更申请？其内容会保留。",
    ),
    "refuse": Text("Refuse", "拒绝"),
    "refuse_title": Text("Refuse proposal {n} for {name}", "拒绝 {name} 的变更申请 {n}"),
    "refuse_reason": Text("Reason", "拒绝原因"),
    "refuse_reason_blank": Text("Write a reason.", "请填写原因。"),
    "refuse_reason_help": Text(
        "The author sees it, and can continue from the refused text.",
        "申请人会看到原因，并可在原内容上继续修改。",
    ),
    "did_config_propose": Text(
        "Submitted for approval: {name} changes once a reviewer approves",
        "已提交审批：{name} 将在批准后更改",
    ),
    "did_config_refuse": Text("Refused the proposal for {name}", "已拒绝 {name} 的变更申请"),
    "did_config_withdraw": Text("Withdrew your proposal for {name}", "已撤回 {name} 的变更申请"),
}
