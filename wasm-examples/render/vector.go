package main

import "math"

// A vector is a point, a direction or a colour.
type vector struct{ x, y, z float32 }

func (v vector) plus(w vector) vector { return vector{v.x + w.x, v.y + w.y, v.z + w.z} }

func (v vector) minus(w vector) vector { return vector{v.x - w.x, v.y - w.y, v.z - w.z} }

func (v vector) times(w vector) vector { return vector{v.x * w.x, v.y * w.y, v.z * w.z} }

func (v vector) scaled(s float32) vector { return vector{v.x * s, v.y * s, v.z * s} }

func (v vector) dot(w vector) float32 { return v.x*w.x + v.y*w.y + v.z*w.z }

func (v vector) cross(w vector) vector {
	return vector{v.y*w.z - v.z*w.y, v.z*w.x - v.x*w.z, v.x*w.y - v.y*w.x}
}

func (v vector) unit() vector { return v.scaled(1 / sqrt(v.dot(v))) }

// sqrt is one float32 instruction in a kernel, and so is floor.
func sqrt(x float32) float32 { return float32(math.Sqrt(float64(x))) }

func floor(x float32) float32 { return float32(math.Floor(float64(x))) }
