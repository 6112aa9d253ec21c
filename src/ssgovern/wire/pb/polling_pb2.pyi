from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ProgramsMoved(_message.Message):
    __slots__ = ("programs",)
    PROGRAMS_FIELD_NUMBER: _ClassVar[int]
    programs: _containers.RepeatedCompositeFieldContainer[MovedProgram]
    def __init__(self, programs: _Optional[_Iterable[_Union[MovedProgram, _Mapping]]] = ...) -> None: ...

class MovedProgram(_message.Message):
    __slots__ = ("session_id", "serial")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    session_id: bytes
    serial: int
    def __init__(self, session_id: _Optional[bytes] = ..., serial: _Optional[int] = ...) -> None: ...

class ProgramsMovedResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...
