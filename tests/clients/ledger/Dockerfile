FROM python:3.11-slim
COPY ledger.py /
CMD ["python", "/ledger.py"]
