package relay

import (
	"context"
	"errors"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/lookup"
)

// needsLogin also looks at the causes of an error, because a name cannot be resolved without the plane.
func needsLogin(err error) bool {
	if err == nil {
		return false
	}
	return fault.CodeOf(err) == wire.CodeLoginRequired || needsLogin(errors.Unwrap(err))
}

// shouldOfferLogin reports whether a new login would fix an error, and a person can agree to it.
func (o *opener) shouldOfferLogin(ctx context.Context, c *factory.Call, err error) bool {
	return needsLogin(err) && fanout.SelectedMachines(ctx) == nil && canOfferLogin(c)
}

func canOfferLogin(c *factory.Call) bool {
	return c.Interactive() && !c.WantsJSON() && c.Factory.CanRenewLogin()
}

// retryAfterLogin calls try(). If only the login is missing, it offers to log in, and tries again.
func (o *opener) retryAfterLogin(ctx context.Context, c *factory.Call, try func() error) error {
	if canOfferLogin(c) && fanout.SelectedMachines(ctx) == nil {
		c.Factory.SkipLoginOffer()
	}
	if err := try(); !o.shouldOfferLogin(ctx, c, err) || !o.userAgreesToLogin(ctx, c.Call) {
		return err
	}

	err := c.Factory.RenewLogin()
	o.userAgreedToLogin.Store(reach.IsAgentUnreachable(err))
	if err != nil {
		return err
	}

	o.resetFailuresAndClient()
	return try()
}

const loginReason, loginAction = "your login has expired", "log in again"

func (o *opener) userAgreesToLogin(ctx context.Context, c *command.Call) bool {
	if o.userAgreedToLogin.Load() {
		return true
	}
	if person := o.attendingUser.Load(); person != nil {
		return (*person).Confirm(ctx, loginReason, loginAction)
	}
	return confirmLogin(ctx, c)
}

func confirmLogin(ctx context.Context, c *command.Call) bool {
	yes, _ := c.Confirm(ctx, factory.LoginQuestion) // an interrupt means no
	return yes
}

func (o *opener) connectRelayWithLogin(ctx context.Context, c *factory.Call, machine lookup.Machine) (t *relayTarget, err error) {
	err = o.retryAfterLogin(ctx, c, func() (err error) {
		t, err = o.connectRelay(ctx, c, machine)
		return err
	})
	return t, err
}

func (o *opener) findWithLogin(ctx context.Context, c *factory.Call, word string) (machine lookup.Machine, err error) {
	if !o.wantsRelay(ctx, c, lookup.Machine{}) {
		return o.find(ctx, c, word)
	}
	err = o.retryAfterLogin(ctx, c, func() (err error) {
		machine, err = o.find(ctx, c, word)
		return err
	})
	return machine, err
}
