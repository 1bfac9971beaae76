scrape_configs:
  - job_name: itself
    scrape_interval: 1s
    sample_limit: 10000
    static_configs: [{targets: ["metrics:9090"]}]
