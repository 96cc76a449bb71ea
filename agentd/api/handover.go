package api

import (
	"net"
	"os"
	"strconv"
)

// HandoverFiles holds the open files that survive an in-place restart of agentd. The first is a listening socket, which
// keeps queueing new connections. The rest are accepted connections that have not been read from yet.
type HandoverFiles []*os.File

// Close closes the files that remain in h. It skips those that were already taken as a listener or connection.
func (h HandoverFiles) Close() {
	for i, f := range h {
		if f != nil {
			f.Close()
			h[i] = nil
		}
	}
}

func (h HandoverFiles) takeListener() net.Listener {
	if len(h) == 0 || h[0] == nil {
		return nil
	}
	s, err := net.FileListener(h[0])
	h[0].Close()
	h[0] = nil
	if err != nil {
		return nil
	}
	return s
}

func (h HandoverFiles) takeConns() (out []net.Conn) {
	for i := 1; i < len(h); i++ {
		if c, err := net.FileConn(h[i]); err == nil {
			out = append(out, c)
		}
		h[i].Close()
		h[i] = nil
	}
	return out
}

// FormatFDs returns the file descriptors as a comma-separated list.
func (h HandoverFiles) FormatFDs() string {
	out := ""
	for i, f := range h {
		if i > 0 {
			out += ","
		}
		out += strconv.Itoa(int(f.Fd()))
	}
	return out
}
