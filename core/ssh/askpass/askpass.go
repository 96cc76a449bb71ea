// Package askpass carries the questions of a proxy command, such as `ssh -W`, to the user.
//
// A proxy command has no terminal. If ssh cannot ask for a server's password or code, it sends an empty one, which
// counts toward locking the account. It does the same if its askpass program fails. fleet-host therefore acts as that
// program (see Main), and keeps this invariant: after a server's question, ssh either gets a deliberate answer or is
// killed while it waits. That also holds if the command or the mux has exited.
//
// A question travels over a private UNIX socket to the process that dials. If that is the mux, it travels on to the
// command in the same way. Each connection carries one JSON Question and at most one line in reply. Closing the
// connection withdraws or declines the question.
//
// The package must not know about hosts, or about when a command may prompt.
package askpass

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/core/system/socket"
)

const (
	maxPromptBytes   = 4 << 10  // bytes
	maxMessageBytes  = 32 << 10 // bytes; fits a prompt that JSON escapes entirely
	maxOpenQuestions = 1024     // questions that one socket serves at a time
	// answerTimeout limits a question, including its wait for earlier ones.
	answerTimeout = 10 * time.Minute
)

// ErrNoUser means that no user is there to answer.
var ErrNoUser = errors.New("nobody can answer")

// Question is one prompt of ssh.
type Question struct {
	Prompt   string `json:"prompt"` // may come from a server, so escape it
	AskerPID int    `json:"asker"`  // the process ID of ssh
}

// IsAboutHostKey reports whether ssh asks to confirm a host key. The answer is not a secret.
func (q Question) IsAboutHostKey() bool {
	return q.startsWith("The authenticity of host ", "Warning: the ", "Please type 'yes'", "Accept updated hostkeys?")
}

// IsFromServer reports whether ssh would send the answer to a server. That is assumed for any unknown prompt.
func (q Question) IsFromServer() bool {
	return !q.IsAboutHostKey() && !q.startsWith("Enter passphrase for ", "Bad passphrase, ", "Enter PIN for ")
}

// emptyAnswerPattern matches "press Enter" or "leave blank" as an instruction of its own, but not in "type your code and
// press Enter".
const emptyAnswerPattern = `(?i)(^|[.(\n]|^\(\S+\)|\bor)\s*(please |just )?((press|hit)\W+(enter|return)|leave (it )?(blank|empty))\b`

// AcceptsEmptyAnswer reports whether the prompt says that Enter is enough, as before a push notification.
func (q Question) AcceptsEmptyAnswer() bool {
	return regexp.MustCompile(emptyAnswerPattern).MatchString(q.Prompt)
}

func (q Question) startsWith(prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(q.Prompt, prefix) })
}

// Answer is the line that the user typed, without its line break.
type Answer []byte

// Format keeps the answer out of all messages.
func (Answer) Format(f fmt.State, _ rune) { io.WriteString(f, "[redacted]") }

// AskFunc gets the answer to a question. It must return soon after ctx ends, and be safe for concurrent use.
type AskFunc func(ctx context.Context, q Question) (Answer, error)

// Serve answers questions on a new socket in a private directory. stop withdraws the open questions, waits for them
// and removes the socket. It can be called repeatedly.
func Serve(path string, ask AskFunc) (stop func(), err error) {
	l, err := socket.ListenPrivate(path)
	if err != nil {
		return nil, fmt.Errorf("cannot relay the proxy command's questions: %w", err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	open := make(chan struct{}, maxOpenQuestions)
	var wg sync.WaitGroup
	wg.Go(func() {
		for conn, ok := socket.AcceptWithRetry(l); ok; conn, ok = socket.AcceptWithRetry(l) {
			open <- struct{}{}
			wg.Go(func() {
				serveOne(ctx, conn.(*net.UnixConn), ask)
				<-open
			})
		}
	})

	return func() {
		l.Close()
		cancel()
		wg.Wait()
	}, nil
}

func serveOne(ctx context.Context, conn *net.UnixConn, ask AskFunc) {
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })

	if !socket.PeerIsSelfOrRoot(conn) {
		return
	}
	q, err := readQuestion(conn)
	if err != nil {
		return
	}
	watching.Go(func() {
		io.Copy(io.Discard, conn)
		cancel()
	})

	answer, err := ask(ctx, q)
	defer clear(answer)
	if err == nil {
		answer.writeLine(conn) // if this fails, the asker is gone
	}
}

func (a Answer) writeLine(w io.Writer) error {
	line := slices.Concat(a, Answer{'\n'})
	defer clear(line)
	_, err := w.Write(line)
	return err
}

func readQuestion(r io.Reader) (q Question, err error) {
	err = json.NewDecoder(io.LimitReader(r, maxMessageBytes)).Decode(&q)
	q.Prompt = q.Prompt[:min(len(q.Prompt), maxPromptBytes)]
	return q, err
}

// AskOverSocket sends a question to the socket of Serve.
func AskOverSocket(ctx context.Context, path string, q Question) (Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	conn, err := socket.DialPrivate(ctx, path)
	if err != nil {
		return nil, ErrNoUser
	}
	context.AfterFunc(ctx, func() { conn.Close() })

	q.Prompt = q.Prompt[:min(len(q.Prompt), maxPromptBytes)]
	if err := json.NewEncoder(conn).Encode(q); err != nil {
		return nil, err
	}

	line, err := bufio.NewReaderSize(conn, maxMessageBytes).ReadSlice('\n')
	if err != nil {
		return nil, err
	}
	return line[:len(line)-1], nil
}
