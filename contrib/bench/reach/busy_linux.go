package main

import (
	"context"
	"fmt"
	"os/exec"
	"syscall"
)

// busyProcesses is how many processes compete for the processors in a busy measurement.
const busyProcesses = 4

// quietAndBusy measures twice: first alone, and then next to processes that compute all the time.
func quietAndBusy(ctx context.Context, measure func() error) error {
	if err := measure(); err != nil {
		return err
	}

	fmt.Printf("-- with %d busy processes\n", busyProcesses)
	defer fmt.Println("--")

	for range busyProcesses {
		c := exec.CommandContext(ctx, "sh", "-c", "while :; do :; done")
		c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		if err := c.Start(); err != nil {
			return err
		}
		defer func() {
			c.Process.Kill()
			c.Wait()
		}()
	}

	return measure()
}
