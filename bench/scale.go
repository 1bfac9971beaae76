package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/plotutil"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

// stepCost is what dispatch's TestScale prints for each step.
type stepCost struct {
	Step              string
	Nodes             int
	Seconds, CPU      float64
	Log, Memory, Peak int64
}

// scale runs a whole control plane in one process, without disks and connections, for swarms of growing size.
// All nodes join, a hundred tasks per node start, a tenth of the nodes is lost at once, a tenth of the tasks
// is updated, and a snapshot is written and read. With $RUN_ONLY it ends when the tasks run. Unless $SIZES is set,
// it draws a chart of the growth.
func scale(ctx context.Context, b *bench) error {
	b.peer = nil
	var all []stepCost // never empty: a test that fails is an error
	for size := range strings.SplitSeq(cmp.Or(os.Getenv("SIZES"), "100,300,1000,3000,10000"), ",") {
		if _, err := strconv.Atoi(size); err != nil {
			return fmt.Errorf("SIZES: %w", err)
		}
		out, err := gotest(ctx, "-v", "-timeout", "2h", "-run", "^TestScale$", "./internal/swarm/dispatch", "-nodes", size, "-run-only="+cmp.Or(os.Getenv("RUN_ONLY"), "false"))
		if err != nil {
			return err
		}
		for lines := bufio.NewScanner(strings.NewReader(out)); lines.Scan(); {
			_, line, found := strings.Cut(lines.Text(), ": scale ")
			if !found {
				continue
			}
			var t stepCost
			if err := json.Unmarshal([]byte(line), &t); err != nil {
				return fmt.Errorf("%s: %w", line, err)
			}
			all = append(all, t)
			name := fmt.Sprintf("scale-%d-%s", t.Nodes, t.Step)
			b.record(b.ours, name, "s", t.Seconds)
			b.record(b.ours, name+"-cpu", "CPU s", t.CPU)
			b.record(b.ours, name+"-log", "MB", float64(t.Log)/1e6)
			b.record(b.ours, name+"-memory", "MB", float64(t.Memory)/1e6)
			b.record(b.ours, name+"-peak", "MB", float64(t.Peak)/1e6)
		}
	}
	if os.Getenv("SIZES") != "" {
		return nil
	}
	return drawGrowth("docs/reference/scale.svg", all)
}

// drawGrowth plots the cost of each step relative to the smallest swarm, on logarithmic axes. The dashed line
// is linear growth with the number of nodes.
func drawGrowth(file string, all []stepCost) error {
	first, last := float64(all[0].Nodes), float64(all[len(all)-1].Nodes)
	p := plot.New()
	p.Title.Text = "A control plane with 100 tasks on each node"
	p.X.Label.Text, p.Y.Label.Text = "nodes", "times what the smallest swarm takes"
	p.X.Scale, p.Y.Scale = plot.LogScale{}, plot.LogScale{}
	p.X.Tick.Marker, p.Y.Tick.Marker = plot.LogTicks{Prec: -1}, plot.LogTicks{Prec: -1}
	p.Legend.Top, p.Legend.Left = true, true
	p.Add(plotter.NewGrid())
	linear, err := plotter.NewLine(plotter.XYs{{X: first, Y: 1}, {X: last, Y: last / first}})
	if err != nil {
		return err
	}
	linear.Dashes = plotutil.Dashes(2)
	p.Add(linear)
	p.Legend.Add("as the nodes", linear)
	for i, c := range []struct {
		name, step string
		of         func(stepCost) float64
	}{
		{"CPU: tasks to running", "run", func(t stepCost) float64 { return t.CPU }},
		{"CPU: a tenth of the nodes lost", "lose", func(t stepCost) float64 { return t.CPU }},
		{"CPU: a tenth of the tasks updated", "update", func(t stepCost) float64 { return t.CPU }},
		{"memory", "run", func(t stepCost) float64 { return float64(t.Memory) }},
		{"log: tasks to running", "run", func(t stepCost) float64 { return float64(t.Log) }},
	} {
		var points plotter.XYs
		base := 0.0
		for _, t := range all {
			if t.Step != c.step {
				continue
			}
			base = cmp.Or(base, c.of(t))
			points = append(points, plotter.XY{X: float64(t.Nodes), Y: c.of(t) / base})
		}
		line, marks, err := plotter.NewLinePoints(points)
		if err != nil {
			return err
		}
		line.Color, marks.Color, marks.Shape = plotutil.Color(i), plotutil.Color(i), plotutil.Shape(i)
		p.Add(line, marks)
		p.Legend.Add(c.name, line, marks)
	}
	canvas := vgsvg.New(18*vg.Centimeter, 12*vg.Centimeter)
	p.Draw(draw.New(canvas))
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := canvas.WriteTo(f); err != nil {
		return err
	}
	return f.Close()
}
