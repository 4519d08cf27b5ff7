package fsm

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"fencepost/fsm/fsmpb"
)

// Encode returns the bytes that represent a command in the Raft log.
func Encode(c *fsmpb.Command) ([]byte, error) {
	b, err := proto.Marshal(c)
	if err != nil {
		return nil, fmt.Errorf("encode command: %w", err)
	}
	return b, nil
}

// Decode decodes a command from the Raft log. It fails if the command has any field or enum value that this version
// does not know, because a replica that skipped it would diverge from the replicas that know it.
func Decode(b []byte) (*fsmpb.Command, error) { return new(Decoder).Decode(b) }

// A Decoder reads many commands faster than Decode does, because it caches the schema.
// The zero value is ready. It is not safe for concurrent use.
type Decoder struct{ schema schemaCache }

// Decode has the same results as the function Decode.
func (d *Decoder) Decode(b []byte) (*fsmpb.Command, error) {
	c := new(fsmpb.Command)
	if err := proto.Unmarshal(b, c); err != nil {
		return nil, fmt.Errorf("decode command: %w", err)
	}
	if name, ok := d.schema.unknownIn(c.ProtoReflect().Descriptor(), b); ok {
		return nil, fmt.Errorf("decode command: a field or value of %s is %w", name, ErrUnsupported)
	}
	// Op is the command's operation, such as an acquire or a write.
	if c.Op == nil {
		return nil, fmt.Errorf("decode command: it is empty, or %w", ErrUnsupported)
	}
	// A UseFormat command switches the cluster to a log format, and checkFormat refuses one that is too new for this
	// version. For any other command, the getters return 0, which passes.
	if err := checkFormat(c.GetUseFormat().GetFormat()); err != nil {
		return nil, fmt.Errorf("decode command: %w", err)
	}
	return c, nil
}

// A schemaCache describes the fields of one message type. It is indexed by field number, and an element is nil until
// that field is first looked up. The cache exists because every node checks every entry for unknown fields, and with
// protobuf's reflection that takes as long as decoding the entry.
type schemaCache []*schemaField

type schemaField struct {
	wireType protowire.Type
	enum     protoreflect.EnumDescriptor    // nil unless the field is an enum
	message  protoreflect.MessageDescriptor // nil unless the field is a message
	fields   schemaCache                    // the cache for that message's fields
}

// unknownIn searches b, an encoded message of type m, for a field or enum value that the schema lacks, at any depth. It
// returns the name of the message that has the unknown field, or of the field that has the unknown value. It does not
// check the syntax of b, so proto.Unmarshal must have accepted b.
func (c *schemaCache) unknownIn(m protoreflect.MessageDescriptor, b []byte) (name protoreflect.FullName, found bool) {
	for len(b) > 0 {
		number, wireType, tagLen := protowire.ConsumeTag(b)
		f := c.field(m, number)
		if f == nil || f.wireType != wireType {
			return m.FullName(), true
		}
		b = b[tagLen:]
		switch {
		case f.enum != nil:
			if v, _ := protowire.ConsumeVarint(b); f.enum.Values().ByNumber(protoreflect.EnumNumber(v)) == nil {
				return m.Fields().ByNumber(number).FullName(), true
			}
		case f.message != nil:
			inner, _ := protowire.ConsumeBytes(b)
			if name, found = f.fields.unknownIn(f.message, inner); found {
				return name, true
			}
		}
		b = b[protowire.ConsumeFieldValue(number, wireType, b):] // skip to the next field
	}
	return "", false
}

// field returns the field of m with this number, or nil if m has none.
func (c *schemaCache) field(m protoreflect.MessageDescriptor, number protowire.Number) *schemaField {
	if int(number) < len(*c) && (*c)[number] != nil {
		return (*c)[number]
	}
	fd := m.Fields().ByNumber(number)
	if fd == nil {
		return nil
	}
	// Every field is encoded either as a varint or as length-prefixed bytes, because fsm.proto has no fixed-size
	// numbers and no lists of numbers. A test checks that.
	f := &schemaField{wireType: protowire.VarintType, enum: fd.Enum(), message: fd.Message()}
	switch fd.Kind() {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		f.wireType = protowire.BytesType
	}
	// Grow the cache, if necessary, so that it has an element for this field number.
	*c = append(*c, make(schemaCache, max(0, int(number)+1-len(*c)))...)
	(*c)[number] = f
	return f
}
