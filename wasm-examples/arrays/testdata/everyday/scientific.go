package main

import (
	"math"

	"idlemesh/gpu/array"
	"idlemesh/gpu/array/linalg"
)

// These programs compute in float64, and are of the kinds that NPBench has.

func zeros(shape ...int) *array.Array { return array.Zeros(shape...).AsType(array.Float64) }

// arcDistances returns the mean distance on a sphere from each of some points to all others.
func arcDistances() *array.Array {
	points := load("points")
	theta, phi := points.At(0), points.At(1)
	theta1, phi1 := theta.At(":, None"), phi.At(":, None")
	across := theta1.Cos().Mul(theta.Cos()).Mul(phi.Sub(phi1).Div(2).Sin().Square())
	h := theta.Sub(theta1).Div(2).Sin().Square().Add(across)
	return h.Sqrt().ArcTan2(h.Neg().Add(1).Sqrt()).Mul(2).Mean(1)
}

// azimuthalIntegration returns the mean intensity on each of 1,000 rings.
func azimuthalIntegration() *array.Array {
	radius, intensity := load("distance"), load("intensity")
	edges := array.Linspace(0, 1, 1001).AsType(array.Float64)
	return radius.WeightedHistogram(intensity, edges).Div(radius.Histogram(edges))
}

// cavityFlow solves the Navier-Stokes equations in a box with a moving lid.
func cavityFlow() *array.Array {
	const n, h, dt, nu, inner = 401, 2.0 / 400, 1e-5, 0.1, "1:-1, 1:-1"
	u, v, p := zeros(n, n), zeros(n, n), zeros(n, n)
	dx := func(f *array.Array) *array.Array { return f.At("1:-1, 2:").Sub(f.At("1:-1, :-2")).Div(2 * h) }
	dy := func(f *array.Array) *array.Array { return f.At("2:, 1:-1").Sub(f.At(":-2, 1:-1")).Div(2 * h) }
	for range 20 {
		ux, uy, vx, vy := dx(u), dy(u), dx(v), dy(v)
		b := ux.Add(vy).Div(dt).Sub(ux.Square()).Sub(uy.Mul(vx).Mul(2)).Sub(vy.Square())
		for range 50 {
			p = p.With(neighbours(p).Div(4).Sub(b.Mul(h*h/4)), inner)
			p = p.With(p.At(":, -2"), ":, -1")
			p = p.With(p.At(1), 0)
			p = p.With(p.At(":, 1"), ":, 0").With(0, -1)
		}
		advance := func(f, gradient *array.Array) *array.Array {
			centre := f.At(inner)
			advection := u.At(inner).Mul(centre.Sub(f.At("1:-1, :-2"))).Add(v.At(inner).Mul(centre.Sub(f.At(":-2, 1:-1"))))
			diffusion := neighbours(f).Sub(centre.Mul(4)).Mul(nu / (h * h))
			return f.With(centre.Add(diffusion.Sub(advection.Div(h)).Sub(gradient).Mul(dt)), inner)
		}
		u, v = advance(u, dx(p)).With(1, -1), advance(v, dy(p))
	}
	return array.Stack(0, u, v)
}

func neighbours(f *array.Array) *array.Array {
	return f.At("1:-1, 2:").Add(f.At("1:-1, :-2")).Add(f.At("2:, 1:-1")).Add(f.At(":-2, 1:-1"))
}

// correlation returns the correlations of a table's columns.
func correlation() *array.Array {
	x := load("samples")
	x = x.Sub(x.Mean(0)).Div(x.Std(0).Mul(math.Sqrt(float64(x.Dim(0)))))
	return x.T().MatMul(x)
}

// fdtd advances Maxwell's equations on a staggered grid.
func fdtd() *array.Array {
	fields := load("fields")
	ex, ey, hz := fields.At(0), fields.At(1), fields.At(2)
	for t := range 100 {
		ey = ey.With(t, 0)
		ey = ey.With(ey.At("1:").Sub(hz.At("1:").Sub(hz.At(":-1")).Mul(0.5)), "1:")
		ex = ex.With(ex.At(":, 1:").Sub(hz.At(":, 1:").Sub(hz.At(":, :-1")).Mul(0.5)), ":, 1:")
		curl := ex.At(":-1, 1:").Sub(ex.At(":-1, :-1")).Add(ey.At("1:, :-1")).Sub(ey.At(":-1, :-1"))
		hz = hz.With(hz.At(":-1, :-1").Sub(curl.Mul(0.7)), ":-1, :-1")
	}
	return hz
}

// floydWarshall returns the lengths of all shortest paths.
func floydWarshall() *array.Array {
	paths := load("graph")
	for k := range paths.Dim(0) {
		paths = paths.Minimum(paths.At(":", k, "None").Add(paths.At(k)))
	}
	return paths
}

// gemver repeats an update of rank two and two products with a vector.
func gemver() *array.Array {
	a := load("matrix")
	u, v, w := a.At(0).Div(50), a.At(1).Div(50), a.At(2)
	for range 30 {
		a = a.Add(u.At(":, None").Mul(v)).Add(v.At(":, None").Mul(u))
		x := w.MatMul(a).Mul(0.01).Add(v)
		w = a.MatMul(x).Mul(0.01)
	}
	return w
}

// horizontalDiffusion is the stencil of a weather model, with a limiter of the flux.
func horizontalDiffusion() *array.Array {
	field := load("atmosphere")
	for range 10 {
		laplacian := field.At("1:-1, 1:-1").Mul(4).Sub(neighbours(field))
		limited := func(flux, slope *array.Array) *array.Array { return array.Where(flux.Mul(slope).Greater(0), 0, flux) }
		x := limited(laplacian.At("1:, 1:-1").Sub(laplacian.At(":-1, 1:-1")),
			field.At("2:-1, 2:-2").Sub(field.At("1:-2, 2:-2")))
		y := limited(laplacian.At("1:-1, 1:").Sub(laplacian.At("1:-1, :-1")),
			field.At("2:-2, 2:-1").Sub(field.At("2:-2, 1:-2")))
		divergence := x.At("1:").Sub(x.At(":-1")).Add(y.At(":, 1:")).Sub(y.At(":, :-1"))
		field = field.With(field.At("2:-2, 2:-2").Sub(divergence.Mul(0.01)), "2:-2, 2:-2")
	}
	return field.Mean(2)
}

// denseSolve solves a dense system for many right sides.
func denseSolve() *array.Array {
	a := load("matrix")
	return must(linalg.Solve(a, a.At(":, :100").Square()))
}

// spectralFlow integrates the equation of Allen and Cahn with a spectral method.
func spectralFlow() *array.Array {
	const n, dt = 512, 0.1
	u := load("fields").At("0, :512, :512")
	k := array.Arange(n).Add(n / 2).Mod(n).Sub(n / 2).Mul(2 * math.Pi / n).Square()
	damping := k.At(":, None").Add(k.Slice(0, 0, n/2+1)).Mul(dt).Add(1)
	for range 100 {
		u = u.Add(u.Sub(u.Mul(u).Mul(u)).Mul(dt)).RFFT(1).FFT(0).Div(damping).IFFT(0).IRFFT(1, n)
	}
	return u
}

// heat3D diffuses heat through a block.
func heat3D() *array.Array {
	const inner = "1:-1, 1:-1, 1:-1"
	u := load("atmosphere")
	for range 20 {
		around := neighbours(u.At(":, :, 1:-1")).Add(u.At("1:-1, 1:-1, 2:")).Add(u.At("1:-1, 1:-1, :-2"))
		u = u.With(u.At(inner).Mul(0.25).Add(around.Mul(0.125)), inner)
	}
	return u.Mean(2)
}

// softmax normalises each row at several temperatures.
func softmax() *array.Array {
	x, total := load("samples"), array.Zeros(1)
	for i := range 8 {
		weights := x.Sub(x.Max(1).At(":, None")).Mul(0.3 * float64(i+1)).Exp()
		total = total.Add(weights.Div(weights.Sum(1).At(":, None")).Mean(0))
	}
	return total
}

func threeProducts() *array.Array {
	a := load("matrix")
	first, second := a.At(":1200, :1500").MatMul(a.At(":1500, :1300")), a.At("700:").MatMul(a.At(":, :1400"))
	return first.MatMul(second).Sum(0)
}

// powerIteration approaches the first singular vector by products with a matrix and its transpose.
func powerIteration() *array.Array {
	a := load("samples")
	x := a.At(0)
	for range 100 {
		x = a.MatMul(x).MatMul(a)
		x = x.Div(x.MatMul(x).Sqrt())
	}
	return x
}

// orthonormalise returns the leverage of each row of a table.
func orthonormalise() *array.Array {
	q, _, err := linalg.QR(load("samples").At(":, :600"))
	return must(q, err).Square().Sum(1)
}
