package document

import (
	"math/big"
	"reflect"
	"testing"

	"pgregory.net/rapid"

	"fencepost/httpapi/wire"
)

func TestANullableFieldKeepsItsDefault(t *testing.T) {
	for body, want := range map[string]any{
		`{"ticket":null}`: &Cancel{}, `{"to":null}`: &Transfer{},
		`{"voter":null,"version":null,"understands":null}`: &wire.JoinRequest{Voter: true},
	} {
		got := reflect.New(reflect.TypeOf(want).Elem())
		got.Elem().Set(reflect.ValueOf(want).Elem())
		if e := Decode([]byte(body), got.Interface()); e != nil || !reflect.DeepEqual(got.Interface(), want) {
			t.Errorf("%s: got %+v, %v", body, got, e)
		}
	}
}

func TestPlainDigitsIsExact(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		number := rapid.StringMatching(`(0|[1-9][09]{0,20})(\.0{0,20}[0-9])?([eE][+-]?[012]?[0-9])?`).Draw(t, "number")
		want := number
		if exact, _ := new(big.Rat).SetString(number); exact.IsInt() && len(exact.Num().String()) <= 20 {
			want = exact.Num().String()
		}
		if got := plainDigits(number); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	})
}
