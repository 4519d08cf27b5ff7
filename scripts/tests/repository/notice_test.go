package repository

import (
	"testing"

	"fencepost/scripts/cmd/gendocs/notice"
	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testdocs"
)

func TestNoticeIsOfTheLinkedLibraries(t *testing.T) {
	t.Chdir(checkout.Root(t))
	text, err := notice.Text()
	if err != nil {
		t.Fatal(err)
	}
	testdocs.WantUpToDate(t, notice.Path, text)
}
