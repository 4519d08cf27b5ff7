package fsm

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"fencepost/fsm/fsmpb"
)

// A node would stop at a valid entry if schemaCache expected the wrong encoding for one of its fields.
func TestSchemaCacheKnowsEveryKindOfField(t *testing.T) {
	var check func(protoreflect.MessageDescriptors)
	check = func(messages protoreflect.MessageDescriptors) {
		for i := range messages.Len() {
			check(messages.Get(i).Messages())
			fields := messages.Get(i).Fields()
			for j := range fields.Len() {
				switch f := fields.Get(j); f.Kind() {
				case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
				case protoreflect.Uint64Kind, protoreflect.Uint32Kind, protoreflect.Int64Kind, protoreflect.BoolKind, protoreflect.EnumKind:
					if f.IsList() {
						t.Errorf("%s is a list of numbers: add them to schemaCache", f.FullName())
					}
				default:
					t.Errorf("%s is a %s: add that kind to schemaCache", f.FullName(), f.Kind())
				}
			}
		}
	}
	check(new(fsmpb.Command).ProtoReflect().Descriptor().ParentFile().Messages())
}

// Protobuf skips a field whose number it knows and whose type it doesn't. A node must not,
// whatever it has decoded before.
func TestP14_DecoderRefusesAFieldOfAnotherType(t *testing.T) {
	var d Decoder
	for _, c := range someCommands() {
		eachMessage(c.ProtoReflect(), func(m protoreflect.Message) {
			if got, err := d.Decode(encoded(t, c)); err != nil || !proto.Equal(got, c) {
				t.Errorf("decoded %v, error %v, want %v", got, err, c)
			}
			m.SetUnknown(protowire.AppendFixed32(protowire.AppendTag(nil, 1, protowire.Fixed32Type), 1))
			if _, err := d.Decode(encoded(t, c)); !errors.Is(err, ErrUnsupported) {
				t.Errorf("field 1 of %s with another type: got error %v, want %v", m.Descriptor().FullName(), err, ErrUnsupported)
			}
			m.SetUnknown(nil)
		})
	}
}
