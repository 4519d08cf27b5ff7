// Command threadstep starts a program from a thread other than its main one, and keeps running:
//
//	threadstep PROGRAM ARGS...
package main

import (
	"log"
	"os"
	"os/exec"
	"runtime"
	"time"
)

// Only a call from init keeps main on the main thread, and so all other goroutines off it.
func init() { runtime.LockOSThread() }

func main() {
	go func() {
		step := exec.Command(os.Args[1], os.Args[2:]...)
		step.Stderr = os.Stderr
		log.Fatalln("the step has ended:", step.Run())
	}()
	for range time.Tick(10 * time.Millisecond) { // the watcher lists the threads only of a command that has run
	}
}
