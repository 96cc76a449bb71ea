package frontend

import (
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
)

// OpRun is the operation (mux.Hello.Op) that asks the mux to run a command.
const OpRun = "run"

// encodeHello returns the mux.Hello that comes before the Request, encoded as a message. buildTime identifies
// the fleet-host program (see Build).
func encodeHello(buildTime int64) []byte {
	return encodeMessage(`{"op":"` + OpRun + `","build":{"program":` + strconv.FormatInt(buildTime, 10) + `}}`)
}

// These are the mux's answers to a Request. Each answer is one byte. If the mux disconnects
// without an answer, it has started nothing.
const (
	Begin     = 'b' // the mux starts the session now
	BeginRead = 'i' // like Begin, but the command also reads standard input
)

// These are the frame kinds that the mux writes to the pipe. Each frame also carries an integer, whose
// meaning is given below. Output and notice frames are followed by their data.
const (
	Stdout = 'o' // length of the session output that follows, in bytes
	Stderr = 'e'
	Notice = 'n' // length of the message that follows, which fleet prints on standard error
	Gap    = 'g' // number of bytes of output that are missing because the machine deleted or skipped them
	Exit   = 'x' // the exit code
	// Machine is followed by the ID of the session's machine. The integer is its length.
	Machine = 'm'
)

// These are the frame kinds that fleet sends over the socket. Each frame also carries an integer, whose
// meaning is given below.
const (
	Go          = 'r' // signal handlers are installed, so the session can start; the integer is unused
	Signal      = 'k' // the number of a signal
	WriteFailed = 'f' // errno from a failed write to standard output or standard error
	Input       = 'i' // number of bytes of standard input that follow this frame; 0 at the end of input
)

// MaxInput is the maximum payload of an Input frame, in bytes.
const MaxInput = 128 << 10

// frameSize is the size of a frame header in bytes.
const frameSize = 9

// AppendFrameHeader appends an encoded frame header to b.
func AppendFrameHeader(b []byte, kind byte, n int64) []byte {
	b = append(b, kind)
	for shift := 56; shift >= 0; shift -= 8 {
		b = append(b, byte(n>>shift))
	}
	return b
}

// ReadFrameHeader reads a frame header. The caller reads the payload, if any.
func ReadFrameHeader(r io.Reader) (kind byte, n int64, err error) {
	b := make([]byte, frameSize)
	if _, err := io.ReadFull(r, b); err != nil {
		return 0, 0, err
	}
	for _, c := range b[1:] {
		n = n<<8 | int64(c)
	}
	if n < 0 {
		return 0, 0, errFrame
	}
	return b[0], n, nil
}

var errFrame = errors.New("malformed frame")

// MaxRequest is the maximum size of a Request, in bytes. A command whose arguments and environment do not fit
// runs in fleet-host instead.
const MaxRequest = 512 << 10

// Request describes a command that fleet asks the mux to run.
type Request struct {
	SessionID     string // the ID for the new session
	WorkDir       string // the working directory
	TerminalWidth int    // terminal width, or 0 if standard output is not a terminal
	Streams       StreamFlags
	Args          []string
	Environ       []string
}

// StreamFlags has what the mux cannot see of fleet's standard input and standard error.
type StreamFlags uint8

// The bits of StreamFlags.
const (
	StdinTerminal StreamFlags = 1 << iota
	StderrTerminal
	StdinPending // standard input has data, or is a pipeline that may still produce some
	HasTerminal  // fleet has a controlling terminal
	StdinIdle    // standard input is an empty pipe or socket of the program that started fleet
)

// ClientStreams returns r.Streams.
func (r *Request) ClientStreams() StreamFlags { return r.Streams }

// encode encodes the request, using NUL bytes as separators. Arguments, paths and environment variables
// cannot contain NUL.
func (r Request) encode() []byte {
	head := []string{r.SessionID, r.WorkDir, strconv.Itoa(r.TerminalWidth), strconv.Itoa(len(r.Args)), strconv.Itoa(int(r.Streams))}
	return encodeMessage(strings.Join(slices.Concat(head, r.Args, r.Environ), "\x00"))
}

// encodeMessage encodes text in the format of package mux: a four-byte length followed by the text.
func encodeMessage(text string) []byte {
	n := len(text)
	return append([]byte{byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)}, text...)
}

// ParseRequest parses the text of a request.
func ParseRequest(text string) (*Request, error) {
	fields := strings.Split(text, "\x00")
	if len(fields) < 5 {
		return nil, errRequest
	}

	rest := fields[5:]
	width, err := strconv.Atoi(fields[2])
	n, nerr := strconv.Atoi(fields[3])

	streams, serr := strconv.ParseUint(fields[4], 10, 8)
	if errors.Join(err, nerr, serr) != nil || width < 0 || n < 0 || n > len(rest) {
		return nil, errRequest
	}

	return &Request{SessionID: fields[0], WorkDir: fields[1], TerminalWidth: width, Streams: StreamFlags(streams), Args: rest[:n:n], Environ: rest[n:]}, nil
}

// errRequest means that a request is invalid.
var errRequest = errors.New("malformed request")

// Getenv looks up a variable in the client's environment.
func (r *Request) Getenv(name string) string {
	for _, kv := range slices.Backward(r.Environ) { // if a variable is set twice, the last value wins
		if k, v, ok := strings.Cut(kv, "="); ok && k == name {
			return v
		}
	}
	return ""
}
