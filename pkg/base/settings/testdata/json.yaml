{
  "metrics_generator": {
    "processor": {"service_graphs": {"wait": "3s"}, "span_metrics": {"histogram_buckets": [0.01, 0.1, 1]}},
    "registry": {"collection_interval": "5s"}
  },
  "tenant_overrides": {"metrics_generator": {"processors": ["span-metrics"], "max_active_series": 20}},
  "text": "a\/b \u0041 \n \ud83d\ude00",
  "numbers": [1, -1, 1.5, 1e3, 1E-3, 12345678901234567890],
  "others": [true, false, null, {}, []]
}
