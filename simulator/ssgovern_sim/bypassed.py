"""The Python functions that the compiled twins bypass (ADR 26).

A twin (the C version of a function) does the work of these functions itself instead of calling
them. Patching one of them would have no effect while the twins run. So `Taps` disables the twins in
any simulation that patches one. `tests/unit/compiled/test_bypassed.py` keeps the list complete.
"""

_NAMES = """
    _check _check_printable _check_word _has_everywhere _register _registered_of
    _WriteReply.__init__ _WriteReply._before batch check_instance check_instance_id check_metadata
    check_instance_size check_registered check_text check_weight decode encode encode_frame
    encode_result
    FrameConnection.is_open FrameConnection.send FrameReader.buffered_bytes FrameReader.next_frame
    FrameReader.receive_data Hosts.check instance_id InstanceToRegister.__init__ is_idle_read
    NativeConnection._on_push NativeConnection._on_register NativeConnection.can_push
    NativeConnection.flush NativeConnection.on_frame NativeConnection.send_push
    NativeConnection.check_in_flight Outcome.__init__ part_record Proposal.__init__ Proposal.answer
    PushService.deliver RecentEvents.note register_response registered registered_instance
    registered_record RegistryService._admit RegistryService._propose_registration
    RegistryService._record_of RegistryService.register ReplicatedPrimary.propose service_key
    ShardLog.append ShardState._own ShardState._put ShardState._registered ShardState.part
    StoredInstance.__init__ TopicChange.__init__ TopicChange.note Topics.note varint why_uncallable
    without_brackets
"""
BYPASSED = frozenset(_NAMES.split())
"""The qualified names of the bypassed functions, without their modules."""
