package doorbell

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"fleet.example/fleet/core/depot"
)

const (
	// pingAfter makes every fourth check-in at the default interval bring a ping.
	pingAfter   = 110 * time.Second
	pingTimeout = 15 * time.Second
)

// Reasons why a connection ends.
var (
	errUnwanted        = errors.New("the ticket or the machine's settings changed")
	errOffline         = errors.New("the machine is not checking in")
	errBlocksOtherWork = errors.New("a relay or a transfer got no connection, although the bell works")
	errNoEcho          = errors.New("the depot did not respond to a ping")
	errOverBudget      = errors.New("the bell's traffic budget is used up")
	errUnknownSignal   = errors.New("the depot sent neither a ring nor an echo")
)

// connection is an open bell.
type connection struct {
	*Keeper
	conn       net.Conn
	openedWith Ticket
	pingedAt   time.Time
	awaitsEcho bool
	// closesAtEcho means that the next echo closes the bell. Without an echo, the depot is down, and the bell is not to blame.
	closesAtEcho bool
}

// connectAndListen holds one connection, and returns why it ended.
func (k *Keeper) connectAndListen(ctx context.Context, t Ticket) error {
	conn, err := k.Dial(ctx, t)
	if err != nil {
		return err
	}

	k.setOpen(true)
	defer k.setOpen(false)
	k.Log.Info("waiting at the depot for further orders")

	var reading sync.WaitGroup
	defer reading.Wait()
	defer conn.Close()
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)

	signals := make(chan byte)
	conn.SetReadDeadline(time.Now().Add(depot.BellSilenceLimit))
	reading.Go(func() { end(readSignals(ctx, conn, signals)) })

	c := &connection{Keeper: k, conn: conn, openedWith: t, pingedAt: k.Now()}
	return c.listen(ctx, signals)
}

func (k *Keeper) setOpen(isOpen bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.isOpen = isOpen
	k.isSuspected = false
}

func readSignals(ctx context.Context, conn net.Conn, signals chan<- byte) error {
	signal := make([]byte, 1)
	for {
		if _, err := io.ReadFull(conn, signal); err != nil {
			return err
		}
		select {
		case signals <- signal[0]:
		case <-ctx.Done():
			return nil
		}
	}
}

func (c *connection) listen(ctx context.Context, signals <-chan byte) error {
	err := c.claimAfterRing() // one may have come before the connection
	for err == nil {
		select {
		case signal := <-signals:
			err = c.handleSignal(signal)
		case <-c.wake:
			err = c.reconsider()
		case <-ctx.Done():
			err = context.Cause(ctx)
			if c.awaitsEcho {
				err = fmt.Errorf("%w: %w", errNoEcho, err)
			}
		}
	}
	return err
}

func (c *connection) handleSignal(signal byte) error {
	switch {
	case signal == depot.BellRing:
		return c.claimAfterRing()
	case signal != depot.BellPing, !c.awaitsEcho:
		return errUnknownSignal
	case c.closesAtEcho:
		return errBlocksOtherWork
	}

	c.awaitsEcho = false
	c.conn.SetReadDeadline(time.Now().Add(depot.BellSilenceLimit))
	return nil
}

func (c *connection) claimAfterRing() error {
	c.mu.Lock()
	isAffordable, mayClaim := c.allowance.spendOnRing()
	c.mu.Unlock()

	if !isAffordable {
		return errOverBudget
	}
	if mayClaim {
		c.Claim()
	}
	return nil
}

// reconsider returns an error if the connection must end. Otherwise it sends a ping if one is due.
func (c *connection) reconsider() error {
	c.mu.Lock()
	isOnline := c.isOnline
	c.closesAtEcho = c.isSuspected
	c.mu.Unlock()

	if !isOnline {
		return errOffline
	}
	if t, isWanted := c.wantedTicket(); !isWanted || !t.isForSameBell(c.openedWith) {
		return errUnwanted
	}

	switch silence := c.Now().Sub(c.pingedAt).Abs(); {
	case silence > depot.BellSilenceLimit: // the machine has slept, and the depot has hung up
		return errNoEcho
	case c.awaitsEcho:
		return nil
	case c.closesAtEcho, silence >= pingAfter:
		return c.ping()
	}
	return nil
}

func (c *connection) ping() error {
	c.mu.Lock()
	isAffordable := c.allowance.spend(pingBytes)
	c.mu.Unlock()
	if !isAffordable {
		return errOverBudget
	}

	c.pingedAt = c.Now()
	c.awaitsEcho = true
	c.conn.SetDeadline(time.Now().Add(pingTimeout))
	if _, err := c.conn.Write([]byte{depot.BellPing}); err != nil {
		return fmt.Errorf("%w: %w", errNoEcho, err)
	}
	return nil
}
