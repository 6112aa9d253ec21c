"""The limits of the configuration centre."""

from __future__ import annotations

from ssgovern import limits

CONFIG_CONTENT_BYTES_MAX = 512 << 10
"""Size of the content of one version of a configuration item."""
CONFIG_INLINE_BYTES_MAX = 2 << 10
"""The largest content validated on the event loop. Larger content goes to the worker process,
because parsing 512 KiB of YAML takes a second.
"""
CONFIG_WRITTEN_OUT_MAX = 2 * CONFIG_CONTENT_BYTES_MAX
"""The most characters that a YAML document may have once its aliases are expanded.

Its nesting is bounded by Python's recursion limit, at a few hundred levels. A deeper document is
rejected.
"""
CONFIG_PUSH_BYTES_MAX = 32 << 10
"""The largest content pushed to subscribers. They fetch larger content themselves."""
CONFIG_AUDITED_BYTES_MAX = 128 << 10
"""The largest content whose changes are shown in the audit log. For larger content, the log records
the size instead.
"""
CONFIG_VERSIONS_MAX = 1_000
"""The most versions that an item keeps. Older versions beyond this number are dropped, however
recent they are.
"""
CONFIG_PROPOSALS_MAX = 10
"""Pending proposals per item. Each can be as large as a version."""
CONFIG_CLOSED_PROPOSALS_KEPT = 10
"""Approved, refused and withdrawn proposals that an item keeps. The oldest is dropped first."""
CONFIG_CLOSED_PROPOSALS_KEPT_MS = 90 * 86_400_000
"""How long a closed proposal is kept. It is dropped with the next proposal or decision in its shard
after that time.
"""
CONFIG_RELEASE_ITEMS_MAX = 100
"""Items published together in one release. Each version that a release creates stores the list of
all items in that release.
"""
CONFIG_RELEASE_MS = 10_000
"""How long a multi-item release may stay prepared but uncommitted before it is abandoned."""
CONFIG_LABEL_NAME_BYTES_MAX = 128
"""Size of a label's name, and of each text in a trial's audience. A longer one is rejected."""
CONFIG_LABEL_VALUE_BYTES_MAX = 4096
"""Size of the value of an item's label. A longer value is rejected."""
CONFIG_COMMENT_BYTES_MAX = 4 << 10
"""Size of a comment or a description."""
CONFIG_LABELS_MAX = 32
"""Labels of one item. A request with more is rejected."""
CONFIG_DUMP_BYTES_MAX = 256 << 20
"""A MySQL dump is read whole."""

CONFIG_ZIP_FILES_MAX = 50_000
"""Files in an imported zip file. A zip file with more is rejected."""
CONFIG_ZIP_DIRECTORY_BYTES_MAX = 8 << 20
"""Size of a zip file's central directory, which is loaded into memory whole."""
CONFIG_ZIP_BYTES_MAX = 1 << 30
"""Total uncompressed size of a zip file, which is read one item at a time."""
CONFIG_CONSOLE_FILE_BYTES_MAX = 2 << 20
"""The largest zip file that can be uploaded to the console."""
CONFIG_CONSOLE_ZIP_BYTES_MAX = 16 << 20
"""Uncompressed size of one import or export in the console. A larger one is rejected."""
CONFIG_CONSOLE_ZIP_FILES_MAX = 500
"""Items in one import or export in the console. For more, use the command line."""
CONFIG_SEARCH_CHARS_MAX = 200
"""Length of a text to search for. The API rejects a longer text, and the console truncates it."""
CONFIG_SEARCH_BYTES_MAX = 2 << 20
"""How many bytes of content a node searches for one page of results. At the limit, it returns the
page even if the page is not full.
"""
CONFIG_GROUP_SCHEMA_MS = 5_000
"""How long a group schema fetched from another node is cached."""
CONFIG_REVIEW_MS = 2_000
"""How long a publisher waits for the warnings, after its change has been committed."""
CONFIG_REVIEW_MS_MAX = 10_000
"""The longest that a node looks for warnings about a change. The review then ends as incomplete."""
CONFIG_REVIEWED_MAX = 100
"""Items in one request for a review. The SDK splits a larger review into several requests."""
CONFIG_WARNINGS_MAX = 200
"""Warnings for one request for a review. At the limit, the review ends as incomplete."""
CONFIG_WARNING_CHARS_MAX = 1_000
"""Length of one warning in a review. A longer warning is truncated."""
CONFIG_SCHEMA_TIMEOUT_MS = 2_000
"""Timeout for fetching a group's schema from another node."""
CONFIG_GROUP_SCHEMAS_MAX = 256
"""The size of a node's cache for the group schemas that it has fetched from other nodes."""
CONFIG_AUDIENCE_MAX = 200
"""The most names, zones and labels, taken together, in the audience of one trial."""
CONFIG_VERSIONS_PAGE_MAX = 100
"""Versions in one page of an item's history."""
CONFIG_PAGE_BYTES_MAX = 512 << 10
"""Size of one response that lists items or versions."""
HTTP_CONFIG_BODY_BYTES_MAX = 6 * CONFIG_CONTENT_BYTES_MAX + limits.HTTP_BODY_BYTES_MAX
"""Size of the body of a request that publishes configuration. JSON escaping can turn one byte of
content into six.
"""
