package command

import (
	"bufio"
	"context"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/promptlock"
)

// Confirm asks a question on the terminal. It returns true only for the answers yes and y.
func (c *Call) Confirm(ctx context.Context, question string) (bool, error) {
	answer, err := c.Ask(ctx, question)
	return answer == "yes" || answer == "y", err
}

// Ask asks a question on the terminal. It returns the answer in lower case, without surrounding space.
func (c *Call) Ask(ctx context.Context, question string) (string, error) {
	release, err := promptlock.Acquire(ctx, c.Stdin)
	if err != nil {
		return "", err
	}
	defer release()

	c.Stderr.WithoutJSON().Printf("%s", question)
	answer := make(chan string, 1)
	go func() { // this goroutine ends when the person has typed a line, or when the program ends
		line, _ := bufio.NewReader(c.Stdin).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()

	select {
	case a := <-answer:
		return a, nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// ConfirmIfInteractive asks at a terminal, unless "yes" is set. Elsewhere, the command itself is the agreement.
func (c *Call) ConfirmIfInteractive(ctx context.Context, yes bool, question string) error {
	if yes || !c.Interactive() || c.WantsJSON() {
		return nil
	}
	agreed, err := c.Confirm(ctx, question)
	if err != nil || agreed {
		return err
	}
	return fault.New(fault.Refused, "not_confirmed", "nothing was changed")
}
