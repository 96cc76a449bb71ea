package agent

import (
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/agentd/api"
)

// HandoverSockets holds listening sockets by name. They stay open while agentd re-executes itself, so that no
// connection is refused during a restart.
type HandoverSockets struct {
	mu     sync.Mutex
	byName map[string]api.HandoverFiles
}

// Take removes and returns the named socket. The result is empty if no such socket survived the restart.
func (s *HandoverSockets) Take(name string) api.HandoverFiles {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.byName[name]
	delete(s.byName, name)
	return l
}

// Put stores a socket under a name, to keep it open during the restart.
func (s *HandoverSockets) Put(name string, l api.HandoverFiles) {
	if len(l) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byName == nil {
		s.byName = map[string]api.HandoverFiles{}
	}
	s.byName[name] = l
}

// String returns the names and descriptors in the form that InheritedSockets reads.
func (s *HandoverSockets) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var words []string
	for name, l := range s.byName {
		words = append(words, name+"="+l.FormatFDs())
	}
	return strings.Join(words, " ")
}

// ClearCloseOnExec clears the sockets' close-on-exec flags, so that the restarted agentd inherits them.
func (s *HandoverSockets) ClearCloseOnExec() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.byName {
		for _, f := range l {
			unix.FcntlInt(f.Fd(), unix.F_SETFD, 0)
		}
	}
}

// InheritedSockets returns the sockets that agentd kept open across a restart, and marks them close-on-exec. `encoded`
// is the text that HandoverSockets.String returned before the restart.
func InheritedSockets(encoded string) *HandoverSockets {
	s := &HandoverSockets{}
	for word := range strings.FieldsSeq(encoded) {
		name, numbers, _ := strings.Cut(word, "=")
		var l api.HandoverFiles
		for n := range strings.SplitSeq(numbers, ",") {
			fd, err := strconv.Atoi(n)
			if err != nil || fd <= 2 {
				continue
			}
			syscall.CloseOnExec(fd)
			l = append(l, os.NewFile(uintptr(fd), name))
		}
		s.Put(name, l)
	}

	return s
}
