package main

import (
	"fmt"
	"html"
	"math"
	"strings"
)

type curve struct {
	name  string
	value func(sample) float64
}

const database = "PostgreSQL"

var panels = []struct {
	title  string
	curves []curve
}{
	{"Checks per second", []curve{
		{"answered", func(s sample) float64 { return float64(s.Answered) / s.LengthS }},
		{"busy", func(s sample) float64 { return float64(s.Busy) / s.LengthS }},
		{"no answer", func(s sample) float64 { return float64(s.Unanswered) / s.LengthS }}}},
	{"Latency in ms", []curve{
		{"checks p50", func(s sample) float64 { return s.P50Ms }},
		{"checks p99", func(s sample) float64 { return s.P99Ms }},
		{"people p99", func(s sample) float64 { return s.CommandP99Ms }}}},
	{"Processor time in cores", []curve{
		{"planed", func(s sample) float64 { return s.PlaneCores }},
		{database, func(s sample) float64 { return s.DatabaseCores }}}},
	{"Anonymous memory in MiB", []curve{
		{"planed", func(s sample) float64 { return float64(s.PlaneBytes >> 20) }},
		{database, func(s sample) float64 { return float64(s.DatabaseBytes >> 20) }}}},
	{"Wrong states", []curve{
		{"absent", func(s sample) float64 { return float64(s.Wrong.Absent) }},
		{"clones", func(s sample) float64 { return float64(s.Wrong.Clones) }},
		{"refused", func(s sample) float64 { return float64(s.Wrong.Refused) }}}},
}

var colors = []string{"#0072b2", "#d55e00", "#009e73"}

// plot draws the samples as SVG, with one panel below the other.
func (r *report) plot() string {
	const left, width, height, pitch = 70.0, 800.0, 110.0, 165.0
	var b strings.Builder
	text := func(x, y float64, attributes, s string) {
		fmt.Fprintf(&b, `<text x="%.1f" y="%.1f" %s>%s</text>`+"\n", x, y, attributes, html.EscapeString(s))
	}
	end := r.Samples[len(r.Samples)-1].AtS
	x := func(at float64) float64 { return left + width*at/end }
	b.WriteString(`<svg xmlns="http://www.w3.org/2000/svg" width="900" height="890" font-family="sans-serif" font-size="12">` + "\n")
	b.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")
	text(left, 26, `font-size="16"`, r.title())
	text(left+width/2, 880, `text-anchor="middle"`, "seconds; the event is shaded")

	for i, p := range panels {
		top, most := 70+float64(i)*pitch, 0.0
		for _, c := range p.curves {
			for _, s := range r.whole() {
				most = max(most, c.value(s))
			}
		}

		step := roundUp(most / 4)
		lines := max(1, math.Ceil(most/step))
		y := func(v float64) float64 { return top + height*(1-v/(lines*step)) }
		text(left, top-10, `font-weight="bold"`, p.title)
		fmt.Fprintf(&b, `<rect x="%.1f" y="%g" width="%.1f" height="%g" fill="#fbe7b2"/>`+"\n", x(r.EventS), top, max(2, x(r.EventEndS)-x(r.EventS)), height)
		for n := 0.0; n <= lines; n++ {
			fmt.Fprintf(&b, `<path d="M%g %.1fh%g" stroke="#ddd"/>`+"\n", left, y(n*step), width)
			text(left-6, y(n*step)+4, `text-anchor="end"`, fmt.Sprintf("%.7g", n*step))
		}

		for at := 0.0; at <= end; at += roundUp(end / 12) {
			text(x(at), top+height+16, `text-anchor="middle"`, fmt.Sprintf("%.7g", at))
		}

		for j, c := range p.curves {
			if c.name == database && r.Replicas == 0 {
				continue
			}
			text(left+width-float64(100*(len(colors)-j)), top-10, `fill="`+colors[j]+`"`, "— "+c.name)
			fmt.Fprintf(&b, `<polyline fill="none" stroke-width="1.5" stroke="%s" points="`, colors[j])
			for _, s := range r.whole() {
				fmt.Fprintf(&b, "%.1f,%.1f ", x(s.AtS-s.LengthS/2), y(c.value(s)))
			}
			b.WriteString("\"/>\n")
		}
	}

	return b.String() + "</svg>\n"
}

// roundUp rounds v up to 1, 2 or 5 times a power of ten.
func roundUp(v float64) float64 {
	if v <= 0 {
		return 1
	}
	unit := math.Pow(10, math.Floor(math.Log10(v)))
	for _, factor := range []float64{1, 2, 5} {
		if factor*unit >= v {
			return factor * unit
		}
	}
	return 10 * unit
}
