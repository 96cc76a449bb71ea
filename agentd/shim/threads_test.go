package shim

import (
	"runtime/pprof"
	"testing"
)

func TestReservedThreadsStayAvailable(t *testing.T) { // R34
	threads := pprof.Lookup("threadcreate")
	want := threads.Count() + spareThreads
	ReserveThreads(want)
	if got := threads.Count(); got < want {
		t.Errorf("got %d threads, want at least %d", got, want)
	}
}
