package carry

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	// tryEvery is the time between the starts of two tries, and tryWithin limits one try.
	tryEvery  = 5 * time.Second
	tryWithin = time.Minute
	// firstReachPause grows to tryEvery. It is short, because agentd opens its socket a moment after a boot.
	firstReachPause = 250 * time.Millisecond
	// exitUnverified is the exit code of an order whose script has succeeded, and whose reboot or verification has not.
	exitUnverified = 1
)

var errSlept = errors.New("the machine has slept")

// verify runs a verification with its soak. It returns without a change of the phase if both must begin again.
func (c *conductor) verify(ctx context.Context) {
	if c.Boot != c.boot {
		c.Boot = c.boot
		c.Boots++
		c.keep()
		c.machine.say("the machine has booted, so the verification begins again")
	}
	if c.Boots >= maxBoots {
		c.fail(ctx, exitUnverified, fmt.Errorf("the machine has booted %d times during the verification", c.Boots))
		return
	}
	c.machine.slept()
	err := c.prove(ctx)
	switch {
	case errors.Is(err, errSlept):
		c.machine.say("the machine has slept, so the verification begins again")
	case err != nil && c.outlast(ctx, c.machine.shutdownUnderway): // a shutdown stops the services before it stops this process
	case err != nil:
		c.fail(ctx, exitUnverified, err)
	case c.undoing():
		c.end(wire.OrderUndone, "the change is undone")
	default:
		c.machine.say("the change is verified")
		c.result = &shim.Result{}
	}
}

func (c *conductor) prove(ctx context.Context) error {
	deadline := time.Now().Add(c.within())
	if err := c.reachBy(ctx, deadline); err != nil {
		return err
	}
	if err := c.passBy(ctx, deadline); err != nil {
		return err
	}
	if c.undoing() || c.phases.SoakS == 0 {
		return nil
	}
	if err := c.soak(ctx); err != nil {
		return err
	}
	return c.reachBy(ctx, time.Now().Add(c.within())) // a change can cut the network late, and nobody could undo it then
}

func (c *conductor) within() time.Duration { return time.Duration(c.phases.WithinS) * time.Second }

// disturbed returns an error if the last try does not count.
func (c *conductor) disturbed(ctx context.Context) error {
	if ctx.Err() == nil && c.machine.slept() {
		return errSlept
	}
	return context.Cause(ctx)
}

// reachBy returns nil as soon as the plane has answered.
func (c *conductor) reachBy(ctx context.Context, deadline time.Time) error {
	var failure error
	for gap := firstReachPause; ; gap = min(2*gap, tryEvery) {
		began := time.Now()
		try, cancel := context.WithTimeout(ctx, min(time.Until(deadline), tryWithin))
		err := c.machine.reach(try)
		if failure == nil || try.Err() == nil { // an earlier error says more than the end of the time
			failure = err
		}
		cancel()
		if err != nil {
			pause(ctx, min(gap-time.Since(began), time.Until(deadline)))
		}
		if disturbed := c.disturbed(ctx); disturbed != nil || err == nil {
			return disturbed
		}
		if time.Until(deadline) <= 0 {
			return fmt.Errorf("the machine has not reached the plane within %v: %w", c.within(), failure)
		}
	}
}

// passBy returns nil as soon as the verification has passed.
func (c *conductor) passBy(ctx context.Context, deadline time.Time) error {
	for {
		began := time.Now()
		err := c.try(ctx, max(min(time.Until(deadline), tryWithin), time.Second))
		if err != nil {
			pause(ctx, min(tryEvery-time.Since(began), time.Until(deadline)))
		}
		if disturbed := c.disturbed(ctx); disturbed != nil || err == nil {
			return disturbed
		}
		if time.Until(deadline) <= 0 {
			return fmt.Errorf("the verification has not passed within %v: %w", c.within(), err)
		}
	}
}

// soak returns nil if every try has passed, the last one at the end of the soak.
func (c *conductor) soak(ctx context.Context) error {
	length := time.Duration(c.phases.SoakS) * time.Second
	c.machine.say("soaking for %v", length)
	c.enter(wire.PhaseSoak)
	start := time.Now()
	for began := start; began.Sub(start) < length; {
		if err := pause(ctx, min(tryEvery-time.Since(began), length-time.Since(start))); err != nil {
			return err
		}
		began = time.Now()
		err := c.try(ctx, tryWithin)
		if disturbed := c.disturbed(ctx); disturbed != nil {
			return disturbed
		}
		if err != nil {
			return fmt.Errorf("the verification has failed after %v of the soak: %w", began.Sub(start).Round(time.Second), err)
		}
	}
	return nil
}

// try runs the script that verifies, if the order has one.
func (c *conductor) try(ctx context.Context, limit time.Duration) error {
	if c.phases.Verify == nil {
		return nil
	}
	if r := c.machine.run(ctx, wire.PhaseVerify, limit); r.Exit != 0 {
		return stepError(string(c.phases.Verify.Name), r)
	}
	return nil
}
