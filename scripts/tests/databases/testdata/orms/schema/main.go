// This program prints the guard's SQL for a dialect. The tests build it with the sources of each release.
package main

import (
	"fmt"
	"log"
	"os"

	"fencepost/guard"
)

func main() {
	text, err := guard.Dialect(os.Args[1]).Schema()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Print(text)
}
