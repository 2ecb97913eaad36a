package main

import "idlemesh/gpu/kernel"

// An enum is a generated type for the choices that a kernel offers, such as the functions Abs and Exp of the kernel
// Unary, or for flags that exclude each other.
type enum struct {
	name   string
	prefix string // of its constants in Go and C
	doc    string
	values []enumValue
}

type enumValue struct {
	name   string
	number uint32
	doc    string
}

var enums = []enum{
	{"UnaryFunc", "Unary", "an elementwise function of one value v, with the parameters p and q", []enumValue{
		{"Neg", kernel.Neg, ""}, {"Abs", kernel.Abs, ""}, {"Square", kernel.Square, ""}, {"Sqrt", kernel.Sqrt, ""},
		{"Reciprocal", kernel.Reciprocal, ""}, {"Exp", kernel.Exp, ""}, {"Log", kernel.Log, ""},
		{"Sin", kernel.Sin, ""}, {"Cos", kernel.Cos, ""}, {"Tanh", kernel.Tanh, ""},
		{"Sigmoid", kernel.Sigmoid, ""}, {"Erf", kernel.Erf, ""}, {"ReLU", kernel.Rectify, ""},
		{"LeakyReLU", kernel.LeakyReLU, "v < 0 ? p·v : v"},
		{"ELU", kernel.ELU, "v < 0 ? p·(exp v - 1) : v"},
		{"Softplus", kernel.Softplus, ""}, {"SiLU", kernel.SwishOf, ""},
		{"GELU", kernel.GELUOf, "the tanh approximation"},
		{"HardSigmoid", kernel.HardSigmoid, "p·v + q, clamped to 0..1"},
		{"HardSwish", kernel.HardSwish, "v times the hard sigmoid with p and q"},
		{"Clip", kernel.Clip, "v clamped to p..q"},
		{"Floor", kernel.Floor, ""}, {"Ceil", kernel.Ceil, ""}, {"Round", kernel.Round, "ties to even"},
		{"Sign", kernel.Sign, ""},
	}},
	{"BinaryFunc", "Binary", "an elementwise function of two values", []enumValue{
		{"Add", kernel.Plus, ""}, {"Sub", kernel.Minus, ""}, {"Mul", kernel.Times, ""}, {"Div", kernel.Over, ""},
		{"Min", kernel.Least, ""}, {"Max", kernel.Most, ""}, {"PReLU", kernel.PReLU, "a < 0 ? a·b : a"},
	}},
	{"Comparison", "Compare", "a comparison in an expression", []enumValue{
		{"Equal", kernel.Equal, ""}, {"NotEqual", kernel.NotEqual, ""},
		{"Less", kernel.Less, ""}, {"LessOrEqual", kernel.LessOrEqual, ""},
	}},
	{"ReduceFunc", "Reduce", "a reduction along an axis", []enumValue{
		{"Sum", kernel.ReduceSum, ""}, {"Mean", kernel.ReduceMean, ""},
		{"Max", kernel.ReduceMax, ""}, {"Min", kernel.ReduceMin, ""},
		{"Product", kernel.ReduceProduct, ""}, {"SumOfSquares", kernel.ReduceSquares, ""},
	}},
	{"PoolFunc", "Pool", "a reduction over a window", []enumValue{
		{"Mean", kernel.ReduceMean, "without the padding"}, {"Max", kernel.ReduceMax, ""},
		{"MeanPadded", kernel.MeanPadded, "the padding counts as zeros"},
	}},
	{"Distribution", "Random", "a distribution of random numbers", []enumValue{
		{"Bits", kernel.Bits, "32 random bits, as I32"}, {"Uniform", kernel.Uniform, "from 0 to below 1"},
		{"Normal", kernel.Normal, "with mean 0 and variance 1"},
	}},
	{"Activation", "Activation", "the function that a matmul or a convolution applies to its result", []enumValue{
		{"ReLU", kernel.FlagReLU, ""}, {"GELU", kernel.FlagGELU, "the tanh approximation"}, {"SiLU", kernel.FlagSiLU, ""},
	}},
	{"SumOrder", "Order", "the order of the sums in a matmul with GGUF weights", []enumValue{
		{"Lanes", kernel.Lanes, "32 partial sums"}, {"Chain", kernel.Chain, "a single sum"},
	}},
}

func findEnum(name string) *enum {
	for i := range enums {
		if enums[i].name == name {
			return &enums[i]
		}
	}
	return nil
}
