package wire

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"strconv"
	"strings"
	"time"
)

// ShortCheckIn is the short form of a check-in whose body has not changed (R45). It is the body of a POST /v1/check
// without the header Fleet-Check: "INSTANCE SEQ MARK CLOCK DIGEST". SEQ and CLOCK are in base 36, and CLOCK counts
// Unix milliseconds.
//
// Invariant: a short check-in has the effect of the full check-in that it stands for, or it has no effect on the
// machine's record. If it has none, the machine sends the full check-in at once. This could break in four places:
//
//   - The plane holds another body than the machine assumes, for example after a restore. The check-in therefore
//     names its body by a digest, and the plane answers 205 if it holds another one.
//   - The check-in must change the record, for example because it reveals a clone. The plane answers 205 and
//     remembers nothing, so that the full check-in reveals the same.
//   - A plane or replica does not know the short form. It refuses a check-in without the header Fleet-Check before it
//     looks at the record.
//   - The machine misses news. A ShortCheckInAnswer depends on no earlier answer, and a plane with news sends a CheckAnswer.
type ShortCheckIn struct {
	Header     CheckInHeader
	BodyDigest ShortBodyDigest
}

// ShortBodyDigest is the start of the SHA-256 of a check-in's body. It only tells the bodies of one machine apart.
type ShortBodyDigest [6]byte

// NewShortBodyDigest returns the ShortBodyDigest of a check-in's body.
func NewShortBodyDigest(body []byte) ShortBodyDigest {
	sum := sha256.Sum256(body)
	return ShortBodyDigest(sum[:])
}

// ShortMarkLen is the length of the mark in the answer to a ShortCheckIn.
const ShortMarkLen = 8

// maxShortBytes limits a ShortCheckIn and a ShortCheckInAnswer, in bytes.
const maxShortBytes = 160

// Encode returns the body of the request.
func (c ShortCheckIn) Encode() []byte {
	return []byte(strings.Join([]string{
		c.Header.AgentRunID,
		strconv.FormatUint(c.Header.Seq, 36),
		c.Header.LastMark,
		strconv.FormatInt(c.Header.MachineTime.UnixMilli(), 36),
		base64.RawURLEncoding.EncodeToString(c.BodyDigest[:]),
	}, " "))
}

var errShortCheckIn = errors.New("malformed short check-in")

// ParseShortCheckIn parses the body of a request. It skips further fields, so that a newer agent can add one.
func ParseShortCheckIn(body []byte) (ShortCheckIn, error) {
	if len(body) > maxShortBytes {
		return ShortCheckIn{}, errShortCheckIn
	}

	f := shortFieldReader{rest: string(body)}
	var c ShortCheckIn
	c.Header.SupportsShortForm = true
	c.Header.AgentRunID = f.lowerAlnum()
	c.Header.Seq = uint64(f.positiveInt())
	c.Header.LastMark = f.next()
	c.Header.MachineTime = f.time()
	digest, err := base64.RawURLEncoding.AppendDecode(c.BodyDigest[:0], []byte(f.next()))

	validMark := c.Header.LastMark == "" || isLowerAlnum(c.Header.LastMark, 32)
	if f.failed || err != nil || len(digest) != len(c.BodyDigest) || !validMark {
		return ShortCheckIn{}, errShortCheckIn
	}

	copy(c.BodyDigest[:], digest)
	return c, nil
}

// ShortCheckInAnswer answers a ShortCheckIn if the plane has no request, no material and no order for the machine. It is the
// header Fleet-Check of a response with status 204: "MACHINE GENERATION MARK TIME INTERVAL MIN_GAP [TEST_FLOOR]".
// MACHINE is the end of the machine's ID. GENERATION and TIME are in base 36, TIME counts Unix milliseconds, and the
// last three fields are seconds.
type ShortCheckInAnswer struct {
	MachineID            string
	CredentialGeneration int64
	EchoMark             []byte
	PlaneTime            time.Time
	IntervalFields       string // the result of ShortIntervalFields
}

// ShortIntervalFields returns the last fields of a ShortCheckInAnswer, which are the same for all machines.
func ShortIntervalFields(interval, minInterval, testFloor time.Duration) string {
	seconds := func(d time.Duration) string { return strconv.FormatFloat(d.Seconds(), 'f', -1, 64) }
	pace := seconds(interval) + " " + seconds(minInterval)
	if testFloor > 0 {
		pace += " " + seconds(testFloor)
	}
	return pace
}

// AppendHeaderValue appends the value of the header to b.
func (a ShortCheckInAnswer) AppendHeaderValue(b []byte) []byte {
	b = append(append(b, machineIDSuffix(a.MachineID)...), ' ')
	b = append(strconv.AppendInt(b, a.CredentialGeneration, 36), ' ')
	b = append(append(b, a.EchoMark...), ' ')
	b = append(strconv.AppendInt(b, a.PlaneTime.UnixMilli(), 36), ' ')
	return append(b, a.IntervalFields...)
}

// machineIDSuffix returns enough of a machine's ID to notice an answer that a proxy has given to the wrong machine.
func machineIDSuffix(machine string) string { return machine[max(0, len(machine)-4):] }

var errShortAnswer = errors.New("the short check-in response is malformed or for another machine")

// ParseShortCheckInAnswer returns the CheckAnswer that a ShortCheckInAnswer to this machine stands for.
func ParseShortCheckInAnswer(header, machine string) (CheckAnswer, error) {
	f := shortFieldReader{rest: header}
	if len(header) > maxShortBytes || f.next() != machineIDSuffix(machine) {
		return CheckAnswer{}, errShortAnswer
	}

	a := CheckAnswer{MachineID: machine, SupportsShortForm: true}
	a.CredentialGeneration = f.positiveInt()
	a.EchoMark = f.lowerAlnum()
	a.PlaneTime = f.time()
	a.IntervalS = f.seconds()
	a.MinGapS = f.seconds()
	if f.rest != "" {
		a.TestIntervalFloorS = f.seconds()
	}

	if f.failed {
		return CheckAnswer{}, errShortAnswer
	}

	return a, nil
}

// shortFieldReader reads fields that are separated by one space, and remembers whether any was malformed.
type shortFieldReader struct {
	rest   string
	failed bool
}

func (f *shortFieldReader) next() (field string) {
	field, f.rest, _ = strings.Cut(f.rest, " ")
	return field
}

func (f *shortFieldReader) lowerAlnum() string {
	word := f.next()
	f.failed = f.failed || !isLowerAlnum(word, 32)
	return word
}

// positiveInt reads a number that is at least 1.
func (f *shortFieldReader) positiveInt() int64 {
	n, err := strconv.ParseInt(f.next(), 36, 64)
	f.failed = f.failed || err != nil || n < 1
	return n
}

// time reads a time in the years that RFC 3339 allows, as in the full form.
func (f *shortFieldReader) time() time.Time {
	const first, last = -62167219200000, 253402300799999
	millis, err := strconv.ParseInt(f.next(), 36, 64)
	f.failed = f.failed || err != nil || millis < first || millis > last
	return time.UnixMilli(millis).UTC()
}

func (f *shortFieldReader) seconds() float64 {
	s, err := strconv.ParseFloat(f.next(), 64)
	f.failed = f.failed || err != nil
	return s
}
