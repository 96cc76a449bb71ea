package sdk

import (
	"context"
	"errors"
	"io/fs"
	"strconv"
	"strings"
	"unicode"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// errors.Is recognizes these errors even after they are sent between a plugin and its host. This also works for
// fs.ErrNotExist, context.Canceled and context.DeadlineExceeded. For any other error, the receiver gets only the
// text.
var (
	ErrDenied      = errors.New("not permitted")       // the account lacks permission, or the current Phase forbids the call
	ErrUnreachable = errors.New("machine unreachable") // the connection to the machine is lost
	ErrUnsupported = errors.New("not supported")       // the plugin or its host does not support the call
	ErrInvalid     = errors.New("invalid")             // the arguments are invalid
)

// errorsByCode maps gRPC codes to the errors that errors.Is still recognizes in the receiving process.
var errorsByCode = []struct {
	code codes.Code
	err  error
}{
	{codes.NotFound, fs.ErrNotExist},
	{codes.PermissionDenied, ErrDenied},
	{codes.PermissionDenied, fs.ErrPermission},
	{codes.FailedPrecondition, ErrUnreachable},
	{codes.Unimplemented, ErrUnsupported},
	{codes.InvalidArgument, ErrInvalid},
	{codes.DeadlineExceeded, context.DeadlineExceeded},
	{codes.Canceled, context.Canceled},
}

// maxErrorText is the longest error text that is sent, in bytes.
const maxErrorText = 4 << 10

// ErrorToWire converts an error to a gRPC status.
func ErrorToWire(err error) error {
	if err == nil {
		return nil
	}

	code := codes.Unknown
	for _, k := range errorsByCode {
		if errors.Is(err, k.err) {
			code = k.code
			break
		}
	}

	text := err.Error()
	if len(text) > maxErrorText {
		text = text[:maxErrorText]
	}

	return status.Error(code, text)
}

// remoteError is an error from the other process. It unwraps to the matching error in errorsByCode, if any.
type remoteError struct {
	text     string
	sentinel error
	connLost bool
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.sentinel }

// ErrorFromWire is the inverse of ErrorToWire: it converts a gRPC status from the other process back to an error.
func ErrorFromWire(err error) error {
	if err == nil {
		return nil
	}

	s, ok := status.FromError(err)
	if !ok {
		return err
	}

	for _, k := range errorsByCode {
		if k.code == s.Code() {
			return &remoteError{text: sanitizeErrorText(s.Message()), sentinel: k.err}
		}
	}

	return &remoteError{text: sanitizeErrorText(s.Message()), connLost: s.Code() == codes.Unavailable}
}

// sanitizeErrorText makes an error text from the other process safe to print on a terminal, because a vendor's plugin
// may send anything. It truncates the text and escapes all non-printing characters except newlines and tabs.
func sanitizeErrorText(text string) string {
	text = strings.ReplaceAll(text[:min(len(text), maxErrorText)], "\r\n", "\n")
	var b strings.Builder
	for _, r := range text {
		if unicode.IsGraphic(r) || r == '\n' || r == '\t' {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return b.String()
}

// ConnectionLost reports whether an error from ErrorFromWire suggests that the other process has exited. It is
// also true for a canceled call, because gRPC uses the same code for a closed connection.
func ConnectionLost(err error) bool {
	r, ok := errors.AsType[*remoteError](err)
	if !ok {
		return false
	}
	return r.connLost || r.sentinel == context.Canceled
}
