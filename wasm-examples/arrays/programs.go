package main

import (
	"math"

	"idlemesh/gpu/array"
)

// kmeans returns the centres of eight clusters of the rows of x, after n iterations of Lloyd's algorithm.
func kmeans(x *array.Array, n int) *array.Array {
	centres := x.Slice(0, 0, 8)
	for range n {
		distances := centres.Mul(centres).Sum(1).Sub(x.MatMul(centres.T()).Scale(2))
		members := distances.ArgMin(1).OneHot(8)
		centres = members.T().MatMul(x).Div(members.Sum(0).Reshape(8, 1))
	}
	return centres
}

// pricing returns the price of a European call that expires in a year, from n paths of geometric Brownian motion.
func pricing(strike *array.Array, n int) *array.Array {
	const spot, rate, volatility = 100, 0.05, 0.2
	shocks := array.NewRandom(1).Normal(n)
	final := shocks.Scale(volatility).Add(rate - volatility*volatility/2).Exp().Scale(spot)
	return final.Sub(strike).Maximum(0).Mean().Scale(math.Exp(-rate))
}

// nbody advances bodies of equal mass by n steps. The state holds their positions and velocities, in the shape
// [2, 3, bodies].
func nbody(state *array.Array, n int) *array.Array {
	const dt, softening = 0.01, 0.01
	position, velocity := state.At(0), state.At(1)
	for range n {
		apart := position.At(":, None, :").Sub(position.At(":, :, None"))
		squared := apart.Mul(apart).Sum(0).Add(softening)
		velocity = velocity.Add(apart.Div(squared.Mul(squared.Sqrt())).Mean(2).Scale(dt))
		position = position.Add(velocity.Scale(dt))
	}
	return array.Stack(0, position, velocity)
}

// heat advances the temperatures of a plate by n steps of the heat equation. Its edges keep theirs.
func heat(u *array.Array, n int) *array.Array {
	for range n {
		inner := u.At("1:-1, 1:-1")
		around := u.At(":-2, 1:-1").Add(u.At("2:, 1:-1")).Add(u.At("1:-1, :-2")).Add(u.At("1:-1, 2:"))
		u = u.With(inner.Add(around.Sub(inner.Scale(4)).Scale(0.2)), "1:-1, 1:-1")
	}
	return u
}

// filter applies a Gaussian low-pass filter n times to each row of x.
func filter(x *array.Array, n int) *array.Array {
	length := x.Dim(-1)
	gain := array.Linspace(0, 2, length/2+1).Square().Neg().Exp()
	for range n {
		x = x.RFFT(-1).Mul(gain).IRFFT(-1, length)
	}
	return x
}
