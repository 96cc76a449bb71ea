package attach

import (
	"os"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/remote/reach"
)

// Both notices fit in 80 columns with a short machine name. The second is longer, so that it covers the first.
const (
	discardingKeysNote = "you missed output; discarding keys until you pause"
	discardedKeysNote  = "discarded the keys that you typed; check the screen"
)

// typeaheadHooks returns the hooks with which a session drops keys that were typed at an outdated screen.
func typeaheadHooks(agent *reach.Agent, shown *display, announce func(text string)) *agentclient.Keyboard {
	hooks := &agentclient.Keyboard{
		OnDiscardStart:  func() { announce(discardingKeysNote) },
		OnDiscardEnd:    func() { announce(discardedKeysNote) },
		OnConnRecovered: shown.redrawIfFullScreen,
	}
	if reach.AnnouncedRelayWait(agent.Target) { // the user may have pressed Enter out of impatience
		fd := int(agent.MachineCall.Stdin.(interface{ Fd() uintptr }).Fd())
		hooks.DiscardTypeahead = func() bool { return discardPendingInput(fd) }
	}
	return hooks
}

// discardPendingInput reads the input that waits in a terminal, and reports whether there was any.
func discardPendingInput(fd int) (found bool) {
	const maxReads = 1024 // a paste may never end
	const perSet = 1024   // descriptors
	buf := make([]byte, os.Getpagesize())

	readable := make([]unix.FdSet, fd/perSet+1) // the kernel reads these as one bitmap
	for range maxReads {
		readable[fd/perSet].Set(fd % perSet)
		ready, err := unix.Select(fd+1, &readable[0], nil, nil, &unix.Timeval{}) // on macOS, poll does not work on terminals
		if err == unix.EINTR {
			continue
		}
		if ready <= 0 {
			break
		}

		if n, _ := unix.Read(fd, buf); n <= 0 {
			break
		}
		found = true
	}

	return found
}
