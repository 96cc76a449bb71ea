package agent

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// watchdogTimeout is the WatchdogSec of the unit.
const watchdogTimeout = 3 * time.Minute

// heartbeatFor runs a heartbeat for an hour. It returns the longest time without a beat, and whether the agent was
// found hung.
func heartbeatFor(loop chan struct{}, disk func()) (longestSilence time.Duration, hung bool) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	last := time.Now()
	note := func() {
		longestSilence = max(longestSilence, time.Since(last))
		last = time.Now()
	}
	h := &heartbeat{interval: heartbeatInterval, mainLoopPings: loop, probeDisk: disk, onBeat: note, onHung: func() { hung = true }}
	h.run(ctx)
	note()
	return longestSilence, hung
}

func TestWorkingAgentBeatsWithoutTouchingDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		loop := make(chan struct{})
		defer close(loop)
		go func() {
			for range loop {
			}
		}()
		longestSilence, hung := heartbeatFor(loop, func() { t.Error("the heartbeat wrote to the disk") })
		if hung || longestSilence > heartbeatInterval {
			t.Errorf("hung: %v, longest gap: %v", hung, longestSilence)
		}
	})
}

func TestHungDiskCausesNoRestart(t *testing.T) { // R17, R29
	synctest.Test(t, func(t *testing.T) {
		back := make(chan struct{})
		defer close(back)
		var writes atomic.Int32
		longestSilence, hung := heartbeatFor(make(chan struct{}), func() {
			writes.Add(1)
			<-back
		})
		if hung || longestSilence > watchdogTimeout/2 || writes.Load() != 1 {
			t.Errorf("hung: %v, longest gap: %v, waiting writes: %d", hung, longestSilence, writes.Load())
		}
	})
}

func TestHungLoopEndsAgent(t *testing.T) { // R29
	synctest.Test(t, func(t *testing.T) {
		longestSilence, hung := heartbeatFor(make(chan struct{}), func() {})
		if !hung || longestSilence <= watchdogTimeout {
			t.Errorf("hung: %v, longest gap: %v; want the watchdog to act first, and then the agent itself", hung, longestSilence)
		}
	})
}
