// Racer has a data race, and then exits normally.
package main

func main() {
	for range 100 {
		shared := 0
		done := make(chan struct{})
		go func() {
			shared++
			close(done)
		}()
		shared++
		<-done
	}
}
