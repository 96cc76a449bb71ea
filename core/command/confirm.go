package command

import (
	"bufio"
	"context"
	"strings"
)

// Confirm asks a question on the terminal. It returns true only for the answers yes and y.
func (c *Call) Confirm(ctx context.Context, question string) (bool, error) {
	c.Stderr.Printf("%s", question)
	answer := make(chan string, 1)
	go func() { // this goroutine ends when the person has typed a line, or when the program ends
		line, _ := bufio.NewReader(c.Stdin).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case a := <-answer:
		return a == "yes" || a == "y", nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}
