package demo

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"fencepost/cmd/fencepost/internal/exit"
)

func TestDemoJudgesBrokenPromises(t *testing.T) {
	var story, report bytes.Buffer
	d := &demo{Config: Config{Story: &story, Report: json.NewEncoder(&report).Encode}}
	d.addFinding("P1", true, "order")
	d.addFinding("P4", false, "fence")
	if err := d.judge(time.Second); exit.Code(err) != exit.Refused {
		t.Errorf("exit %d with a broken promise: %v", exit.Code(err), err)
	}
	if !strings.Contains(story.String(), "BROKEN  P4  fence") || !strings.Contains(story.String(), "1 of 2 kept") {
		t.Errorf("got:\n%s", &story)
	}
	var got struct {
		Kept     bool
		Promises []finding
		TookMS   int `json:"took_ms"`
	}
	if err := json.Unmarshal(report.Bytes(), &got); err != nil || got.Kept || len(got.Promises) != 2 || got.TookMS != 1000 {
		t.Errorf("got %+v, %v", got, err)
	}
}
