package fsm

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"fencepost/fsm/fsmpb"
)

// Encode is the form of a command in the log.
func Encode(c *fsmpb.Command) ([]byte, error) {
	b, err := proto.Marshal(c)
	if err != nil {
		return nil, fmt.Errorf("encode command: %w", err)
	}
	return b, nil
}

// Decode reads a command from the log. It refuses what it does not know whole:
// to skip an unknown field would be to diverge from the replicas that know it.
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
	if c.Op == nil {
		return nil, fmt.Errorf("decode command: it is empty, or %w", ErrUnsupported)
	}
	if err := checkFormat(c.GetUseFormat().GetFormat()); err != nil {
		return nil, fmt.Errorf("decode command: %w", err)
	}
	return c, nil
}

// schemaCache has the fields of one message type by their numbers. Every node checks every entry
// against the schema. With protobuf's reflection, that takes as long as decoding the entry.
type schemaCache []*schemaField // nil: not looked up yet

type schemaField struct {
	wireType protowire.Type
	enum     protoreflect.EnumDescriptor    // nil: it is no enum
	message  protoreflect.MessageDescriptor // nil: it is no message
	fields   schemaCache                    // of that message
}

// unknownIn looks through an encoded message for a field or enum value, at any depth, that
// the schema lacks. proto.Unmarshal must have accepted b.
func (c *schemaCache) unknownIn(m protoreflect.MessageDescriptor, b []byte) (name protoreflect.FullName, found bool) {
	for len(b) > 0 {
		number, wireType, n := protowire.ConsumeTag(b)
		f := c.field(m, number)
		if f == nil || f.wireType != wireType {
			return m.FullName(), true
		}
		b = b[n:]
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
		b = b[protowire.ConsumeFieldValue(number, wireType, b):]
	}
	return "", false
}

// field returns the field of m with this number; nil: m has none.
func (c *schemaCache) field(m protoreflect.MessageDescriptor, number protowire.Number) *schemaField {
	if int(number) < len(*c) && (*c)[number] != nil {
		return (*c)[number]
	}
	fd := m.Fields().ByNumber(number)
	if fd == nil {
		return nil
	}
	// fsm.proto has no numbers of fixed size, and no lists of numbers. A test checks that.
	f := &schemaField{wireType: protowire.VarintType, enum: fd.Enum(), message: fd.Message()}
	switch fd.Kind() {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		f.wireType = protowire.BytesType
	}
	*c = append(*c, make(schemaCache, max(0, int(number)+1-len(*c)))...)
	(*c)[number] = f
	return f
}
