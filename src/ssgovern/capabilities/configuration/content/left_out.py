"""What an import, export or copy leaves out or remarks on, for the commands and the console."""

from __future__ import annotations

from typing import NamedTuple

from ssgovern.bilingual import Text

REASONS = {
    "empty": Text("the file is empty", "文件为空"),
    "system": Text("added by an operating system", "由操作系统添加"),
    "hidden": Text("a hidden file or a backup", "隐藏文件或备份文件"),
    "link": Text("a symbolic link", "符号链接"),
    "outside": Text("outside the imported folder", "不在所导入的目录中"),
    "no_file": Text(
        "the metadata lists it, but the archive has no such file",
        "元数据中列出了它，但压缩包中没有该文件",
    ),
    "not_apollo": Text(
        "not named APPLICATION+CLUSTER+NAMESPACE", "名称不是 APPLICATION+CLUSTER+NAMESPACE"
    ),
    "environment": Text("another environment", "其他环境"),
    "cipher": Text(
        "Nacos exports it decrypted; ss-govern config import --secret 'cipher-*' imports it",
        "Nacos 导出时已将其解密；请用 ss-govern config import --secret 'cipher-*' 导入",
    ),
    "encrypted": Text(
        "Nacos stores it encrypted; export it in the Nacos console",
        "Nacos 加密存储了它；请在 Nacos 控制台导出",
    ),
    "tenant": Text(
        "another namespace of Nacos; --tenant chooses it",
        "Nacos 的另一个命名空间；用 --tenant 选择",
    ),
    "secret": Text(
        "secret; ss-govern config copy copies secrets", "密文；可用 ss-govern config copy 复制"
    ),
    "no_right": Text(
        "secret; reading it requires the right config-read-secret",
        "密文；读取它需要 config-read-secret 权限",
    ),
    "trial": Text(
        "its version on trial; the present version is included", "其灰度版本；当前版本已包含"
    ),
    "name": Text("its name cannot be a path in a zip file", "其名称不能用作 zip 文件中的路径"),
    "gone": Text("it has been deleted", "已被删除"),
    "no_match": Text(
        "it does not contain the text; upper and lower case count", "不含该文本（区分大小写）"
    ),
    "not_replaced": Text("secret; edit it by itself", "密文；请单独编辑"),
    "not_searched": Text(
        "not in a search path; pass Config Server's search-paths as --search-paths",
        "不在搜索路径中；请把 Config Server 的 search-paths 传给 --search-paths",
    ),
    "not_properties": Text(
        "the Spring Cloud Config port serves only .yml, .yaml and .properties files",
        "Spring Cloud Config 端口只提供 .yml、.yaml 和 .properties 文件",
    ),
    "other_application": Text(
        "Config Server does not load this file for the application of its folder",
        "Config Server 不会为所在目录对应的应用加载此文件",
    ),
    # Remarks on what is imported.
    "folder": Text("this folder is read as the top of the archive", "此目录被视为压缩包的顶层"),
    "linked": Text(
        "holds only the keys that override another application's public namespace",
        "只含覆盖其他应用公共 namespace 的键",
    ),
    "nacos_group": Text(
        "imported into the group default, where Nacos clients read it",
        "导入到分组 default，Nacos 客户端从这里读取",
    ),
    "nacos_merged": Text(
        "the archive also has DEFAULT_GROUP; the two groups become one",
        "压缩包中还有 DEFAULT_GROUP；两个分组将合为一个",
    ),
    "as_text": Text("its syntax is invalid, so it is imported as text", "语法有误，已作为文本导入"),
    "branches": Text(
        "only the files that are checked out are imported, without their history. If clients"
        " name a label other than main or master, check it out and import it with -g LABEL",
        "只导入已检出的文件；main 和 master 以外的 label 请检出后用 -g LABEL 导入",
    ),
    "winner": Text(
        "Config Server prefers the later search path, but items have no folders. Remove the key"
        " from the file that should lose",
        "Config Server 优先使用靠后的搜索路径，而配置项没有目录；请删除不应生效的键",
    ),
    "file_gone": Text(
        "its file is missing or empty, but clients still get this item; ss-govern config delete"
        " removes it",
        "文件不存在或为空，但客户端仍会得到此配置项；可用 ss-govern config delete 删除",
    ),
    "renamed": Text(
        "renamed, because only the application of its folder reads it",
        "已改名，因为只有所在目录对应的应用读取它",
    ),
    "cipher_value": Text(
        "ss-govern does not decrypt {cipher} values. Write the plain value and import the file"
        " with --secret, or give the application Config Server's encrypt.key",
        "不解密 {cipher} 值；请改为明文并用 --secret 导入，或给应用配置 encrypt.key",
    ),
    "config_import": Text(
        "spring.config.import is not followed, so clients of this file get an error. Remove it,"
        " and add the other file to their spring.cloud.config.name",
        "spring.config.import 会导致客户端出错；请改用 spring.cloud.config.name",
    ),
    "profile_include": Text(
        "Spring forbids spring.profiles.include in a document for a profile, so its clients get"
        " an error. Use spring.profiles.group",
        "profile 文档中不允许 spring.profiles.include；请改用 spring.profiles.group",
    ),
    "cloud_platform": Text(
        "the client decides on-cloud-platform, not the server. A client that uses bootstrap.yml"
        " applies such a document everywhere",
        "on-cloud-platform 由客户端判断；使用 bootstrap.yml 的客户端总会应用该文档",
    ),
    "not_latin": Text(
        "Config Server reads .properties as Latin-1 and garbles this file's other characters;"
        " clients now get them as they were written",
        "Config Server 按 Latin-1 读取 .properties 会产生乱码；客户端现在得到的是原文",
    ),
}


class TransferNote(NamedTuple):
    """A file or item, and a key of `REASONS`."""

    name: str
    kind: str

    @property
    def reason(self) -> str:
        """The reason in English."""
        return REASONS[self.kind].en
