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

// CanPrompt reports whether the command may ask a question.
func (c *Call) CanPrompt() bool { return c.Interactive() && !c.WantsJSON() }

// RequireConsent is like ConfirmIfInteractive, but refuses if it can neither ask nor rely on "yes", the value of --yes. Use it
// before a command widens rights, downgrades or destroys data beyond what its command line says. "effect" completes the
// sentence "This command …".
func (c *Call) RequireConsent(ctx context.Context, yes bool, effect, question string) error {
	if !yes && !c.CanPrompt() {
		return fault.New(fault.Refused, "not_confirmed", "cannot prompt to confirm that this command %s; nothing was changed", effect).
			WithHint("if that is what you want, run: %s", c.RerunCommand(WithFlag("yes")))
	}
	return c.ConfirmIfInteractive(ctx, yes, question)
}

// ConfirmIfInteractive asks at a terminal, unless "yes" is set. A script continues, so use it only to confirm what the command line
// already says.
func (c *Call) ConfirmIfInteractive(ctx context.Context, yes bool, question string) error {
	if yes || !c.CanPrompt() {
		return nil
	}
	agreed, err := c.Confirm(ctx, question)
	if err != nil || agreed {
		return err
	}
	return fault.New(fault.Refused, "not_confirmed", "nothing was changed")
}
