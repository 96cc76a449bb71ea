package api

import (
	"net"
	"os"
	"strconv"
)

// HandoverFiles holds the open files that survive an in-place restart of agentd. The first is a listening socket, which
// keeps queueing new connections. The rest are accepted connections that have not been read from yet.
type HandoverFiles []*os.File

// Close closes the files that remain in l. It skips those that were already taken as a listener or connection.
func (l HandoverFiles) Close() {
	for i, f := range l {
		if f != nil {
			f.Close()
			l[i] = nil
		}
	}
}

func (l HandoverFiles) takeListener() net.Listener {
	if len(l) == 0 || l[0] == nil {
		return nil
	}
	s, err := net.FileListener(l[0])
	l[0].Close()
	l[0] = nil
	if err != nil {
		return nil
	}
	return s
}

func (l HandoverFiles) takeConns() (out []net.Conn) {
	for i := 1; i < len(l); i++ {
		if c, err := net.FileConn(l[i]); err == nil {
			out = append(out, c)
		}
		l[i].Close()
		l[i] = nil
	}
	return out
}

// FormatFDs returns the file descriptors as a comma-separated list.
func (l HandoverFiles) FormatFDs() string {
	out := ""
	for i, f := range l {
		if i > 0 {
			out += ","
		}
		out += strconv.Itoa(int(f.Fd()))
	}
	return out
}
