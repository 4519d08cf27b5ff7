package flatjson

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"fencepost/httpapi/wire"
)

type everyKind struct {
	Text     string            `json:"text"`
	Optional *string           `json:"optional,omitzero"`
	Number   uint64            `json:"number"`
	Truth    bool              `json:"truth"`
	Quoted   uint64            `json:"quoted,string"`
	Small    uint8             `json:"small"`
	Map      map[string]string `json:"map"`
	Skipped  string            `json:"-"`
	Untagged string
}

func FuzzUnmarshalIsThatOfTheStandardLibrary(f *testing.F) {
	for _, seed := range []string{
		`{"text":"a b","optional":"","number":7,"truth":true}`, `{"truth":false}` + "\n",
		`{"text":"a","text":"b"}`, `{"TEXT":"a"}`, `{"new":1,"text":"a"}`, `{"-":"a"}`, `{"":"a"}`, `{"Untagged":"a"}`,
		`{"text":"\n"}`, `{"text":"\""}`, `{"text":"é"}`, "{\"text\":\"\xff\"}", "{\"text\":\"\t\"}", `{"text":null}`, `{"optional":null}`,
		`{"number":0}`, `{"number":01}`, `{"number":-1}`, `{"number":1.0}`, `{"number":1e3}`, `{"number":"1"}`, `{"number":}`,
		`{"number":9999999999999999999}`, `{"number":18446744073709551615}`, `{"number":18446744073709551616}`,
		`{"quoted":1}`, `{"quoted":"1"}`, `{"small":300}`, `{"map":{"a":"b"},"number":1}`, `{"map":{}}`, `{"map":{}`, `{"map":null}`, `{"truth":truer}`, `{"truth":1}`,
		``, `{`, `{}`, `null`, `[]`, `{"text":"a"`, `{"text":"a",}`, `{"text":"a"}}`, `{"text""a"}`, `{"text":"a""number":1}`, ` {"text": "a"} `,
		`{` + strings.Repeat(`"number":1,`, maxMembers) + `"number":2}`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		got := everyKind{Text: "before", Truth: true}
		want := got
		gotErr := Unmarshal(data, &got)
		wantErr := json.Unmarshal(data, &want)
		if !reflect.DeepEqual(got, want) || fmt.Sprint(gotErr) != fmt.Sprint(wantErr) {
			t.Errorf("%q: got %+v, %v; want %+v, %v", data, got, gotErr, want, wantErr)
		}
	})
}

func TestTheFrequentAnswersNeedNoFallback(t *testing.T) {
	value := "dmFsdWU="
	for _, document := range []any{
		wire.Acquired{Name: "jobs/1", Holder: "host:12", Token: 7, Metadata: map[string]string{}},
		wire.Released{Released: true},
		wire.Key{Key: "a/b", ValueBase64: &value, Version: 9, ContentType: "text/plain"},
		wire.Put{Key: "a/b", Version: 9, Watermark: 7},
	} {
		data, err := json.Marshal(document)
		if err != nil {
			t.Fatal(err)
		}
		if _, ok := parse(nil, data, fieldsOf(reflect.TypeOf(document))); !ok {
			t.Errorf("%s is left to encoding/json", data)
		}
	}
}
