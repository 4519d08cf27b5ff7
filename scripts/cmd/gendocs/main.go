// Gendocs writes NOTICE and the reference page of the metrics. 'make docs' runs it in the top
// directory of the repository, beside the generators of the other reference pages.
//
//	go run ./scripts/cmd/gendocs bin/fencepost
package main

import (
	"context"
	"fmt"
	"os"
	"runtime"

	"fencepost/scripts/cmd/gendocs/metrics"
	"fencepost/scripts/cmd/gendocs/notice"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: gendocs PROGRAM")
		os.Exit(2)
	}
	if err := run(context.Background(), os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "gendocs:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, program string) error {
	text, err := notice.Text()
	if err != nil {
		return fmt.Errorf("making %s: %w", notice.Path, err)
	}
	if err := os.WriteFile(notice.Path, []byte(text), 0o644); err != nil {
		return err
	}
	if runtime.GOOS != "linux" {
		fmt.Fprintf(os.Stderr, "gendocs: %s stays as it is, because only Linux has all metrics\n", metrics.Path)
		return nil
	}
	page, err := metrics.Page(ctx, program)
	if err != nil {
		return fmt.Errorf("making %s: %w", metrics.Path, err)
	}
	return os.WriteFile(metrics.Path, []byte(page), 0o644)
}
