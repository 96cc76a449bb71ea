// Record turns a part of the demo's output into the animated terminal in the README. It reads the output as the demo
// prints it, and writes an SVG image to the file that its argument names.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"html"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/text/ansi"
)

// scenes maps the start of a comment in the demo to whether the recording shows that part.
var scenes = map[string]bool{
	"# Two machines behind NAT. ": true,
	"# Ctrl-":                     false,
	"# v2 is broken":              true,
	afterLastScene:                false,
}

const afterLastScene = "# Update the agents"

const (
	columns               = 112
	charWidth, lineHeight = 7.8, 17 // in pixels
	margin                = 16
	// Delays between lines are clamped to this range.
	minDelay, maxDelay = 250 * time.Millisecond, 1500 * time.Millisecond
	finalDelay         = 8 * time.Second
)

type line struct {
	text string
	at   time.Duration
}

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: demo.sh 2>&1 | record FILE")
		os.Exit(2)
	}

	lines, err := record(io.TeeReader(os.Stdin, os.Stdout))
	if err == nil {
		err = os.WriteFile(os.Args[1], []byte(draw(lines)), 0o644)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "record:", err)
		os.Exit(1)
	}
}

// record reads all input, so that the demo can finish and clean up.
func record(input io.Reader) (lines []line, err error) {
	var at time.Duration
	var previous time.Time
	recording, complete := false, false
	comments := 0

	scanner := bufio.NewScanner(input)
	for scanner.Scan() {
		screen := ansi.NewScreen(0, 0)
		screen.FeedOutput(scanner.Bytes())
		text := strings.TrimSpace(string(screen.PlainText()))
		complete = complete || (recording && strings.HasPrefix(text, afterLastScene))
		for start, shown := range scenes {
			if strings.HasPrefix(text, start) {
				recording = shown
			}
		}

		if !recording || text == "" {
			continue
		}

		isComment := strings.HasPrefix(text, "# ")
		if isComment {
			comments++
		}

		switch {
		case comments == 1: // the first scene is visible from the start, so that the image never opens blank
		case isComment:
			at += maxDelay
		default:
			at += min(max(time.Since(previous), minDelay), maxDelay)
		}

		previous = time.Now()
		if isComment && lines != nil {
			lines = append(lines, line{"", at})
		}

		for row := range slices.Chunk([]rune(text), columns) {
			lines = append(lines, line{string(row), at})
		}
	}

	if !complete || comments < 3 {
		err = errors.New("the demo did not show the shell and the rollout; run it as root on Linux")
	}

	return lines, errors.Join(err, scanner.Err())
}

// draw returns an image that shows all lines if the viewer does not animate it.
func draw(lines []line) string {
	total := lines[len(lines)-1].at + finalDelay
	var svg strings.Builder
	fmt.Fprintf(&svg, `<svg xmlns="http://www.w3.org/2000/svg" width="%.0f" height="%d" font-family="monospace" font-size="13" xml:space="preserve">`+"\n",
		columns*charWidth+2*margin, len(lines)*lineHeight+2*margin)
	svg.WriteString(`<rect width="100%" height="100%" rx="6" fill="#1c2128"/>` + "\n")

	for i, l := range lines {
		fmt.Fprintf(&svg, `<text x="%d" y="%d" fill="%s">%s`, margin, margin+(i+1)*lineHeight-4, colorOf(l.text), html.EscapeString(l.text))
		if l.at > 0 {
			fmt.Fprintf(&svg, `<animate attributeName="opacity" calcMode="discrete" values="0;1" keyTimes="0;%.3f" dur="%.1fs" repeatCount="indefinite"/>`,
				l.at.Seconds()/total.Seconds(), total.Seconds())
		}
		svg.WriteString("</text>\n")
	}

	return svg.String() + "</svg>\n"
}

func colorOf(text string) string {
	switch {
	case strings.HasPrefix(text, "# "):
		return "#909dab"
	case strings.HasPrefix(text, "$ "):
		return "#8ddb8c"
	}
	return "#e6edf3"
}
